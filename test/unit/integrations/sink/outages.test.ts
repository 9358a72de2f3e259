/** Plays outages of a sink's target, in which it gives every answer but a data error. */
import { describe, expect, it } from 'vitest';
import type { SinkRecord } from '../../../../src/integrations/connector/sink-record.js';
import type { Outcome } from '../../../../src/integrations/sink/outcome.js';
import { cases, randomFor } from '../../../support/seed.js';
import {
  ABORTED,
  AMBIGUOUS,
  DOWN,
  STORED,
  TIMEOUT,
  topicOf,
  World,
} from '../../../support/unit/integrations/sink/world.js';

const MINUTE = 60;
const SUSPICIOUS = [ABORTED, TIMEOUT, AMBIGUOUS];
const series = (count: number, prefix: string) => Array.from({ length: count }, (_, at) => prefix + at);
const failingAt = (text: string, outcome: Outcome) => (records: readonly SinkRecord[]) =>
  records.some(({ payload }) => payload.includes(text)) ? outcome : STORED;

/** A step of this world takes a second. */
const worldWith = (answer: World['answer'], more: object = {}) =>
  Object.assign(new World(randomFor('outage'), more), { answer, stepMs: 1_000 });

/** Sends a message on the topic `b` every ten seconds. */
function runWithOthers(world: World, seconds: number): void {
  for (let left = seconds; left > 0; left -= 10) {
    world.store(`b:${world.nowMs}`);
    world.run(10);
  }
}

it('generated outages lose no message, and below 15 minutes make no dead letter and change no order', {
  tags: 'slow',
}, () => {
  for (let at = 0; at < cases(60); at++) {
    const name = `sink outage ${at}`;
    const random = randomFor(name);
    const world = new World(random, { batchMessagesMax: random.pick([1, 5, 4_000]) });
    Object.assign(world, { stepMs: 1_000, lettersMax: random.pick([0, 2, 1_000]) });
    const [topics, isShort] = [random.pick([1, 2, 6]), at % 2 === 0];
    const sent: string[] = [];
    const play = (seconds: number) => {
      for (let left = seconds; left > 0; left -= 5) {
        for (let count = random.pick([0, 0, 0, 1, 3]); count > 0; count--) {
          sent.push(`${random.below(topics)}:${sent.length}`);
          world.store(sent.at(-1)!);
        }
        if (random.chance(0.002)) world.reconnect();
        world.run(5);
      }
    };
    for (let outage = 0; outage < 2; outage++) {
      const outcomes = random.chance(0.5) ? [random.pick(SUSPICIOUS)] : [...SUSPICIOUS, DOWN];
      const [failing, share] = [random.pick([':', '0:']), random.pick([1, 1, 0.5])];
      play(random.below(30));
      world.answer = records =>
        random.chance(share) ? failingAt(failing, random.pick(outcomes))(records) : STORED;
      play(isShort ? random.pick([5, 75, 14 * MINUTE + 55]) : random.pick([16, 40]) * MINUTE);
      world.answer = () => STORED;
      for (let left = 100; left > 0 && world.queue.size > 0; left--) world.run(30);
    }
    const arrived = [...new Set(world.payloads)];
    expect(new Set([...arrived, ...world.letters]), name).toEqual(new Set(sent));
    const byTopic = (all: string[]) => Object.groupBy(all, topicOf);
    expect(byTopic(arrived), name).toEqual(byTopic(sent.filter(one => arrived.includes(one))));
    if (isShort) expect(world.letters, name).toEqual([]);
  }
});

describe('a sink whose target breaks off or hangs', () => {
  it.each(SUSPICIOUS)('passes other topics, and gives the message up after 15 minutes: $reason', outcome => {
    const world = worldWith(failingAt('bad', outcome));
    world.store('a:bad', ...series(5, 'a:'));
    runWithOthers(world, 15 * MINUTE);
    expect([world.letters, world.written.length]).toEqual([[], 90]);
    expect(world.sink.status).toMatchObject({
      state: 'connected',
      stuck: { topic: 'a', reason: outcome.reason },
    });
    runWithOthers(world, 2 * MINUTE);
    expect([world.letters, world.payloads.filter(one => one[0] === 'a')]).toEqual([
      ['a:bad'],
      series(5, 'a:'),
    ]);
    expect(world.sink.status.stuck).toBeUndefined();
  });

  it('keeps the message while its dead letter has no room, and writes it after a repair', () => {
    const world = Object.assign(worldWith(failingAt('a:', ABORTED)), { lettersMax: 0 });
    world.store(...series(5, 'a:'));
    runWithOthers(world, 30 * MINUTE);
    expect([world.dropped, world.queue.size]).toEqual([[], 5]);
    world.answer = () => STORED;
    world.run(MINUTE);
    expect(world.payloads.slice(-5)).toEqual(series(5, 'a:'));
  });

  it.each(SUSPICIOUS)(
    'gives nothing up while the target stores nothing, or has only just recovered: $reason',
    outcome => {
      const world = worldWith(() => outcome);
      world.store('a:0');
      runWithOthers(world, 60 * MINUTE);
      world.answer = failingAt('a:', outcome);
      runWithOthers(world, 10 * MINUTE);
      expect([world.letters, world.queue.size]).toEqual([[], 1]);
    },
  );

  it.each([DOWN, ABORTED])(
    'gives up only the message that makes it restart: $reason meanwhile',
    meanwhile => {
      let upAtMs = 0;
      const world: World = worldWith(records => {
        if (world.nowMs < upAtMs) return meanwhile;
        if (failingAt('bad', ABORTED)(records) === STORED) return STORED;
        upAtMs = world.nowMs + 3_500;
        return ABORTED;
      });
      world.store('a:bad', ...series(20, 'a:'));
      runWithOthers(world, 25 * MINUTE);
      expect([world.letters, world.payloads.filter(one => one[0] === 'a')]).toEqual([
        ['a:bad'],
        series(20, 'a:'),
      ]);
    },
  );

  it('keeps up with a topic at which it always breaks off', () => {
    const world = worldWith(failingAt('bad', ABORTED));
    for (const bad of series(180, 'a:bad ')) {
      world.store(bad);
      runWithOthers(world, 20);
    }
    expect(world.queue.size).toBeLessThan(55);
    expect(world.written.length).toBeGreaterThan(355);
  });
});

describe('an operator who skips a message of a sink', () => {
  async function skip(world: World) {
    const skipped = world.sink.skip();
    world.run(10);
    return skipped;
  }

  it.each([...SUSPICIOUS, DOWN])(
    'gets the oldest one as a dead letter, and the others pass: $reason',
    async outcome => {
      for (const seconds of [2, 3, 4, 5 * MINUTE]) {
        const world = worldWith(failingAt('bad', outcome));
        world.run(5);
        world.store('a:bad', ...series(5, 'a:'));
        world.run(seconds);
        expect(await skip(world)).toEqual({ topic: 'a', result: 'kept' });
        world.run(20);
        expect([world.letters, world.payloads, world.queue.size]).toEqual([['a:bad'], series(5, 'a:'), 0]);
        expect(await skip(world)).toBeUndefined();
      }
    },
  );

  it('loses nothing if the dead letter has no room, or the session ends', async () => {
    const world = Object.assign(
      worldWith(() => ABORTED),
      { lettersMax: 0 },
    );
    world.store(...series(3, 'a:'));
    world.run(MINUTE);
    expect(await skip(world)).toMatchObject({ result: 'no-room' });
    const skipped = world.sink.skip();
    world.reconnect();
    expect(await skipped).toMatchObject({ result: 'interrupted' });
    world.answer = () => STORED;
    world.run(MINUTE);
    // The queue repeats a message that was being written when the session ended.
    expect([...new Set(world.payloads)]).toEqual(series(3, 'a:'));
  });
});
