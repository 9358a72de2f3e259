/** Plays generated schedules of messages, outages, rejections and lost sessions through a sink. */
import { crc32 } from 'node:zlib';
import { describe, expect, it } from 'vitest';
import { isCollecting } from '../../../../src/common/contract/bridges.js';
import type { Message } from '../../../../src/common/contract/message.js';
import { encodeOrigin } from '../../../../src/common/contract/origin.js';
import {
  decodeBatch,
  encodeBatch,
  type SinkRecord,
} from '../../../../src/integrations/connector/sink-record.js';
import type { Outcome } from '../../../../src/integrations/sink/outcome.js';
import { cases, randomFor } from '../../../support/seed.js';
import {
  ABORTED,
  AMBIGUOUS,
  DOWN,
  INVALID,
  publicationOf,
  STORED,
  TIMEOUT,
  World,
} from '../../../support/unit/integrations/sink/world.js';

const sizeOf = (records: readonly SinkRecord[]) =>
  records.reduce((sum, { payload }) => sum + payload.length, 0);

function judge(records: readonly SinkRecord[]): Outcome {
  if (sizeOf(records) > 3_000) return { kind: 'rejected', reason: 'too large', isTooLarge: true };
  return records.some(({ payload }) => payload.includes('bad'))
    ? { kind: 'rejected', reason: 'bad' }
    : { kind: 'stored' };
}

describe('a sink', () => {
  it('keeps a message that the operator has moved to it, although it queues no others', () => {
    const world = new World(randomFor('moved'), { queueWhileDisconnected: false });
    world.answer = () => DOWN;
    world.run(10);
    const moved = { publication: publicationOf('moved'), id: [1, 2, 3, 4], acknowledge: () => undefined };
    expect(world.sink.offer({ ...moved, seq: 0 })).toBe(false);
    world.sink.push({ ...moved, seq: 1 });
    world.answer = judge;
    world.run(100);
    expect(world.written).toMatchObject([{ id: '00000001-0000-0002-0000-000300000004' }]);
  });

  it.each([true, false])('says that it is behind only if bad records are the cause (%s)', hasBad => {
    const world = new World(randomFor('behind'), { batchMessagesMax: 8 });
    world.answer = judge;
    world.store(...Array.from({ length: 600 }, (_, at) => (hasBad && at % 20 === 9 ? `bad ${at}` : `${at}`)));
    world.run(60);
    expect([world.queue.size > 0, world.sink.status.rejectionLagMs]).toEqual([
      true,
      hasBad ? 30_000 : undefined,
    ]);
    world.drain();
    expect(world.sink.status.rejectionLagMs).toBeUndefined();
  });

  it('writes every good message in order and under one id, and gives up exactly the bad ones', () => {
    for (let at = 0; at < cases(40); at++) {
      const random = randomFor(`sink ${at}`);
      const limits = {
        batchMessagesMax: random.pick([1, 3, 4_000]),
        batchBytesMax: random.pick([1_024, 900_000]),
      };
      const world = new World(random, { ...limits, reconnectMaxMs: 2_000 });
      world.answer = records => {
        if (random.chance(0.9)) return judge(records);
        // A target may store a batch and fail before it answers.
        if (random.chance(0.5) && judge(records).kind === 'stored') world.written.push(...records);
        return DOWN;
      };
      const sent: string[] = [];
      for (let step = 0; step < 30; step++) {
        for (let left = random.below(6); left > 0; left--) {
          const isStored = random.chance(0.8);
          const body = random.chance(0.1) ? 'bad' : 'x'.repeat(random.pick([0, 0, 0, 1_000, 2_000, 4_000]));
          sent.push(`${isStored ? 's' : 'u'}${sent.length} ${body}`);
          isStored ? world.store(sent.at(-1)!) : world.pushUnstored(sent.at(-1)!);
        }
        if (random.chance(0.1)) world.reconnect();
        world.run(random.below(3));
      }
      world.run(1_000);
      sent.push(...world.drain());
      const isBad = (payload: string) => payload.includes('bad') || payload.length > 3_000;
      const written = [...new Map(world.written.map(({ id, payload }) => [id, `${payload}`])).values()];
      for (const kind of ['s', 'u'])
        expect(
          written.filter(one => one[0] === kind),
          `sink ${at}`,
        ).toEqual(sent.filter(one => one[0] === kind && !isBad(one)));
      expect(new Set(world.letters), `sink ${at}`).toEqual(new Set(sent.filter(isBad)));
      expect(world.queue.size).toBe(0);
    }
  });

  it('finds a bad record and the size limit of a target with few requests', { tags: 'long' }, () => {
    const world = new World(randomFor('few requests'));
    world.answer = judge;
    for (let at = 0; at < 1_000; at++) world.store(at === 777 ? 'bad' : String(at).padEnd(30));
    world.run(200);
    expect([world.written.length, world.letters]).toEqual([999, ['bad']]);
    expect(world.requests).toBeLessThan(60);
    expect(world.pipelined).toBeGreaterThan(0);
  });

  it('holds a bounded number of messages while its target is down, and counts those that it drops', () => {
    const world = new World(randomFor('down'), { batchBytesMax: 2_600, queueMessagesMax: 5 });
    world.answer = () => DOWN;
    for (let at = 0; at < 200; at++) world.store(`s${at}`);
    for (let at = 0; at < 8; at++) world.pushUnstored(`u${at}`);
    world.run(100);
    expect(world.sink.status).toMatchObject({
      state: 'disconnected',
      problem: 'it is down',
      remedy: 'Start it.',
    });
    expect([1, 0].map(qos => world.sink.forecast(qos, 1).verdict)).toEqual(['later', 'no']);
    world.answer = judge;
    world.run(200);
    expect(world.heldMax).toBe(40);
    expect(world.sink.status).toMatchObject({
      state: 'connected',
      connects: 1,
      out: { forwarded: 205, dropped: { congested: 3 } },
    });
  });

  it('drops the messages of an outage without queueWhileDisconnected, and notices its end', () => {
    const world = new World(randomFor('offline'), { queueWhileDisconnected: false });
    world.answer = () => DOWN;
    world.run(20);
    world.store('lost');
    world.run(20);
    world.answer = judge;
    world.run(100);
    world.store('sent');
    world.run(20);
    expect(world.written.map(({ payload }) => `${payload}`)).toEqual(['sent']);
    expect([world.sink.status.out.dropped.offline, world.queue.size]).toEqual([1, 0]);
  });
});

const series = (count: number, prefix = '') => Array.from({ length: count }, (_, at) => prefix + at);
const rejectingBad = (outcome: Outcome) => (records: readonly SinkRecord[]) =>
  records.some(({ payload }) => payload.includes('bad')) ? outcome : STORED;

function worldWith(answer: World['answer'], more: object = {}): World {
  return Object.assign(new World(randomFor('triage'), { reconnectMaxMs: 2_000, ...more }), {
    answer,
    stepMs: 50,
  });
}

describe('a sink with bad messages or a bad target', () => {
  it('reads ahead for a good message only within its memory, and releases that with its session', () => {
    const world = new World(randomFor('search'), { batchMessagesMax: 1, batchBytesMax: 1_024 });
    world.memory.bytesMax = 300_000;
    world.answer = () => AMBIGUOUS;
    for (let at = 0; at < 300; at++) world.store(`0:${at} `.padEnd(1_000));
    world.run(200);
    expect(world.memory.bytes).toBeGreaterThan(80_000);
    expect(world.memory.bytes).toBeLessThan(100_000);
    world.reconnect();
    expect(world.memory.bytes).toBe(0);
  });

  it('gives up nothing while the target is broken, and exactly the bad messages after each repair', () => {
    for (let at = 0; at < cases(200); at++) {
      const name = `history ${at}`;
      const random = randomFor(name);
      const world = new World(random, { batchMessagesMax: random.pick([1, 5, 4_000]) });
      const [badShare, topics, timely] = [
        random.pick([0, 0.1, 0.7]),
        random.pick([1, 4]),
        random.pick([2, 99]),
      ];
      const repaired = rejectingBad(INVALID);
      const sent: string[] = [];
      for (let outage = 0; outage < 2; outage++) {
        const letters = world.letters.length;
        for (let phase = 0; phase < 2; phase++) {
          const outcome = random.pick([ABORTED, AMBIGUOUS, DOWN, TIMEOUT]);
          world.answer = () => outcome;
          for (let left = 4 + random.below(8); left > 0; left--) {
            sent.push(`${random.below(topics)}:${sent.length} ${random.chance(badShare) ? 'bad' : ''}`);
            world.store(sent.at(-1)!);
          }
          world.run(random.below(60));
          if (random.chance(0.2)) world.reconnect();
        }
        expect(world.letters.length, name).toBe(letters);
        world.answer = records => (records.length > timely ? TIMEOUT : repaired(records));
        sent.push(...world.drain());
      }
      expect([...new Set(world.payloads)].sort(), name).toEqual(
        sent.filter(one => !one.includes('bad')).sort(),
      );
      expect(world.letters.toSorted(), name).toEqual(sent.filter(one => one.includes('bad')).sort());
    }
  });

  it('loses nothing through reloads, moves, kills and restores, whatever the target does', {
    tags: 'long',
  }, () => {
    for (let at = 0; at < cases(200); at++) {
      const name = `eventful history ${at}`;
      const random = randomFor(name);
      const settings = () => ({
        batchMessagesMax: random.pick([1, 5, 4_000]),
        attemptsMax: random.pick([undefined, undefined, 2]),
      });
      const world = new World(random, settings());
      const repaired = rejectingBad(INVALID);
      const slow: World['answer'] = records => (records.length > 2 ? TIMEOUT : repaired(records));
      const sent: string[] = [];
      const outside = (...places: Iterable<string>[]) => {
        const found = new Set(places.flatMap(place => [...place]));
        return sent.filter(one => !found.has(one));
      };
      for (let step = 0; step < 8; step++) {
        const broken = random.pick([INVALID, AMBIGUOUS, DOWN, TIMEOUT]);
        world.answer = random.pick([repaired, slow, () => broken]);
        for (let left = random.below(8); left > 0; left--) {
          sent.push(`${random.below(3)}:${sent.length} ${random.chance(0.2) ? 'bad' : ''}`);
          world.store(sent.at(-1)!);
        }
        const backup = { queue: [...world.queue], letters: world.letters.length };
        world.run(random.below(30));
        const event = random.pick(['none', 'reload', 'move', 'kill', 'restore']);
        if (event === 'restore') {
          for (const [seq, payload] of backup.queue) world.queue.set(seq, payload);
          world.letters.length = backup.letters;
        }
        if (event === 'move') world.reconnect();
        else if (event !== 'none') world.restart(event === 'reload', settings());
        expect(outside(world.payloads, world.queue.values(), world.letters), name).toEqual([]);
      }
      world.answer = repaired;
      world.drain();
      world.store(...world.letters.splice(0));
      world.drain();
      const bad = sent.filter(one => one.includes('bad'));
      expect([outside(world.payloads), new Set(world.letters)], name).toEqual([bad, new Set(bad)]);
    }
  });

  it.each([
    [1, 35],
    [10, 4],
    [100, 0],
  ])(
    'makes few dead letters in ten minutes in which the target calls %i topics bad',
    (topics, lettersMax) => {
      const world = worldWith(() => INVALID, { reconnectMaxMs: 30_000 });
      world.store(...series(200).map(at => `${Number(at) % topics}:${at}`));
      world.run(12_000);
      expect(world.letters.length).toBeLessThanOrEqual(lettersMax);
      expect(world.sink.status).toMatchObject({ state: 'disconnected', problem: '400' });
    },
  );

  it.each([true, false])(
    'passes another topic after an ambiguous error (queueing: %s)',
    queueWhileDisconnected => {
      const world = worldWith(rejectingBad(AMBIGUOUS), { queueWhileDisconnected });
      world.store('a:bad');
      world.run(500);
      world.store('b:good');
      world.run(100);
      expect([world.letters, world.payloads, world.queue.size]).toEqual([[], ['b:good'], 1]);
    },
  );

  it('gives up every message after attemptsMax rejections, but not after failures', () => {
    const world = worldWith(() => DOWN, { attemptsMax: 2 });
    world.store(...series(10));
    world.run(200);
    expect(world.letters).toEqual([]);
    world.answer = () => INVALID;
    world.run(500);
    expect(world.letters.toSorted()).toEqual(series(10));
  });

  it('probes with another topic first', () => {
    const world: World = worldWith(() => (world.requests === 0 ? INVALID : STORED), { batchMessagesMax: 1 });
    world.store('a:1', 'a:2', 'b:1', 'b:2');
    world.run(20);
    expect(world.payloads).toEqual(['b:1', 'a:1', 'a:2', 'b:2']);
  });

  it.each([INVALID, AMBIGUOUS])('blames no message if every second request gets $why', outcome => {
    const world: World = worldWith(() => (world.requests % 2 === 0 ? outcome : STORED), {
      batchMessagesMax: 1,
    });
    world.store(...series(20));
    world.run(2_000);
    expect([world.letters, world.written.length]).toEqual([[], 20]);
  });

  it('keeps all messages and their order while most requests get 500', () => {
    const world: World = worldWith(() => (world.requests % 10 === 1 ? STORED : AMBIGUOUS), {
      batchMessagesMax: 1,
    });
    world.store(...series(10));
    world.run(5_000);
    expect(world.payloads).toEqual(series(10));
  });

  it('gets past a run of bad messages that is longer than its usual window', () => {
    const world = worldWith(rejectingBad(INVALID), { batchMessagesMax: 5 });
    world.store(...series(30, 'bad'), ...series(10));
    world.run(2_000);
    expect([world.letters.length, world.payloads]).toEqual([30, series(10)]);
  });

  it('drains a backlog in which a bad topic outnumbers a good one', () => {
    const world = worldWith(rejectingBad(INVALID));
    for (const at of series(20)) world.store(...series(5, `a:bad ${at} `), `b:${at}`);
    world.run(1_000);
    expect([world.letters.length, world.payloads]).toEqual([100, series(20, 'b:')]);
  });

  it('does not repeat the part of a rejected batch that was stored', () => {
    const world: World = worldWith(() =>
      world.requests === 0 ? { kind: 'rejected', reason: '', stored: new Set([0, 2]) } : STORED,
    );
    world.store(...series(4));
    world.run(20);
    expect([world.payloads, world.queue.size]).toEqual([['0', '2', '1', '3'], 0]);
  });

  it('waits as long as the target asks', () => {
    const world = worldWith(() => ({ kind: 'failed', reason: '429', retryAfterMs: 60_000 }));
    world.store('a');
    world.run(1_190);
    expect(world.requests).toBe(1);
    world.run(40);
    expect(world.requests).toBe(2);
  });
});

describe('a sink whose dead letters have no room', () => {
  const fullWorld = (answer: World['answer'], more: object = {}) =>
    Object.assign(worldWith(answer, { batchMessagesMax: 1, ...more }), { lettersMax: 2 });

  it('drops and counts the bad messages, and writes the good ones', () => {
    const world = fullWorld(rejectingBad(INVALID));
    for (const at of series(20)) world.store(`a:bad ${at}`, `b:${at}`);
    world.run(1_000);
    expect([world.payloads, world.queue.size]).toEqual([series(20, 'b:'), 0]);
    expect(world.sink.status.out.dropped).toMatchObject({ dead_letter: 2, refused: 18 });
  });

  it('keeps them with whenFull: wait', () => {
    const world = fullWorld(rejectingBad(INVALID), { whenFull: 'wait' });
    for (const at of series(20)) world.store(`a:bad ${at}`, `b:${at}`);
    world.run(1_000);
    world.lettersMax = 20;
    world.run(1_000);
    expect([world.dropped, world.letters.length, world.written.length]).toEqual([[], 20, 20]);
  });

  it('drops nothing while the target takes nothing, and looks past the waiting letters for a good message', () => {
    const world = fullWorld(rejectingBad(INVALID), { attemptsMax: 1 });
    world.store(...series(30, 'bad'));
    world.run(1_000);
    expect([world.dropped, world.queue.size]).toEqual([[], 28]);
    world.store('b:good');
    world.run(300);
    expect([world.dropped.length, world.payloads, world.queue.size]).toEqual([28, ['b:good'], 0]);
  });

  it('drops a bad message between good ones of its only topic', () => {
    const world = fullWorld(rejectingBad(INVALID));
    for (const at of series(10)) world.store(at, `bad ${at}`);
    world.run(200);
    expect([world.payloads, world.dropped.length, world.queue.size]).toEqual([series(10), 8, 0]);
  });

  it('writes the messages that a broken target has rejected, once that is repaired', () => {
    const world = fullWorld(() => INVALID, { attemptsMax: 1 });
    world.store(...series(30));
    world.run(1_000);
    world.answer = () => STORED;
    world.store('b:good');
    world.run(300);
    expect([world.dropped, world.written.length]).toEqual([[], 29]);
  });
});

describe('a sink with lingerMs', () => {
  it('waits until the batch is full, the time is over, or it closes', () => {
    const world = worldWith(() => STORED, { lingerMs: 5_000, batchMessagesMax: 3 });
    const writtenAfter = (steps: number, ...payloads: string[]) => {
      world.store(...payloads);
      world.run(steps);
      return world.written.length;
    };
    expect([writtenAfter(20, 'a', 'b'), writtenAfter(20, 'c')]).toEqual([0, 3]);
    expect([writtenAfter(90, 'd'), writtenAfter(30, 'e'), writtenAfter(20, 'f')]).toEqual([3, 5, 5]);
    world.sink.stopLingering();
    expect(writtenAfter(20)).toBe(6);
  });
});

describe('the id of a record', () => {
  const origin = encodeOrigin({ clientId: 'device', user: 'ann' });
  const idOf = (number: number, more: Partial<Message> = {}, bridge = 'sink') => {
    const publication = publicationOf('21.5', { publishedAtMs: 1_800_000_000_000, origin, ...more });
    return decodeBatch(encodeBatch([{ publication, number }], 0), bridge, 'default', crc32)[0]!.id;
  };

  it('is the same in every release, because a message may be repeated after an upgrade', () => {
    expect(idOf(2 ** 28 + 5)).toMatchInlineSnapshot(`"01a3185c-5000-8001-8000-0005f36bb3a2"`);
  });

  it('sorts by time and position, and differs for another message at the same position', () => {
    const sorted = [
      idOf(9),
      idOf(2 ** 28 - 1),
      idOf(2 ** 28),
      idOf(2 ** 40 - 1),
      idOf(1, { publishedAtMs: 1_800_000_000_001 }),
    ];
    expect(sorted.toSorted()).toEqual(sorted);
    expect(
      new Set([
        ...sorted,
        idOf(9, { origin: null }),
        idOf(9, { payload: Buffer.of(1) }),
        idOf(9, {}, 'other'),
      ]).size,
    ).toBe(8);
  });
});

it('collects while its target is down, but not while it has no local session', () => {
  const world = new World(randomFor('collecting'));
  world.answer = () => DOWN;
  world.store('a');
  world.run(20);
  expect([world.sink.status.state, isCollecting(world.sink.status)]).toEqual(['disconnected', true]);
  world.sink.onLocalLost('another node has taken it over');
  expect([world.sink.status.state, isCollecting(world.sink.status)]).toEqual(['disconnected', false]);
});
