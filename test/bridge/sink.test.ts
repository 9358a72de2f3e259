/** Plays generated schedules of messages, outages, rejections and lost sessions through a sink. */
import { crc32 } from 'node:zlib';
import { describe, expect, it } from 'vitest';
import { type Outcome, Sink } from '../../src/bridge/sink.js';
import { decodeBatch, encodeBatch, type SinkRecord } from '../../src/bridge/sink-record.js';
import { bridges } from '../../src/config/bridges.js';
import { Message } from '../../src/contract/message.js';
import { encodeOrigin } from '../../src/contract/origin.js';
import { Publication } from '../../src/mqtt/publish/publication.js';
import { cases, randomFor } from '../seed.js';
import type { SeededRandom } from '../sim/random.js';

const publicationOf = (payload: string, more: Partial<Message> = {}) =>
  Publication.of(
    Object.assign(new Message(), { topic: Buffer.from('t'), payload: Buffer.from(payload), qos: 1, ...more }),
  );
const payloadOf = ({ buffer, payloadStart, payloadEnd }: Publication) =>
  buffer.toString('utf8', payloadStart, payloadEnd);

/** A sink between a model of its queue and a model of its target. */
class World {
  readonly sink: Sink;
  readonly queue = new Map<number, string>();
  readonly written: SinkRecord[] = [];
  readonly letters: string[] = [];
  answer: (records: readonly SinkRecord[]) => Outcome = () => ({ kind: 'stored' });
  requests = 0;
  pipelined = 0;
  /** The most stored messages that the sink has had at once. */
  heldMax = 0;
  private readonly random: SeededRandom;
  private events: (() => void)[] = [];
  private readonly writes: (() => void)[] = [];
  private last: Outcome = { kind: 'stored' };
  private nowMs = 0;
  private lastSeq = 0;
  private sentSeq = 0;

  constructor(random: SeededRandom, more: object = {}) {
    const ignore = () => undefined;
    this.random = random;
    this.sink = new Sink({
      name: 'sink',
      settings: bridges.parse({ sink: { url: 'http://far', topics: [{ filter: '#' }], ...more } }).sink!,
      env: {
        clock: { wallMs: () => this.nowMs, monotonicMs: () => this.nowMs },
        random,
        log: { debug: ignore, info: ignore, warn: ignore, error: ignore },
      },
      write: ({ batch, isPipelined }, done) =>
        this.writes.push(() => {
          const records = decodeBatch(batch as Buffer, 'sink', 'default', crc32);
          this.pipelined += Number(isPipelined);
          this.last = isPipelined && this.last.kind !== 'stored' ? DOWN : this.write(records);
          done(this.last);
        }),
      deadLetter: (publication, _, done) =>
        this.events.push(() => {
          this.letters.push(payloadOf(publication));
          done();
        }),
      flushSoon: ignore,
      onStateChanged: ignore,
    });
    this.sink.onLocalReady([]);
  }

  store(payload: string): void {
    this.queue.set(++this.lastSeq, payload);
  }

  pushUnstored(payload: string): void {
    this.sink.push({ publication: publicationOf(payload), seq: 0, acknowledge: () => undefined });
  }

  reconnect(): void {
    this.sink.onLocalLost('a test');
    this.sink.onLocalReady([]);
    this.sentSeq = 0;
  }

  run(steps: number): void {
    for (let left = steps; left > 0; left--) {
      this.nowMs += 500;
      for (const [seq, payload] of this.queue) {
        if (this.sink.isFull) break;
        if (seq <= this.sentSeq) continue;
        this.sentSeq = seq;
        this.sink.push({
          publication: publicationOf(payload),
          seq,
          acknowledge: () => this.onAcknowledged(seq, payload),
        });
      }
      this.heldMax = Math.max(this.heldMax, [...this.queue.keys()].filter(seq => seq <= this.sentSeq).length);
      this.sink.flush();
      if (this.random.chance(0.8)) this.writes.shift()?.();
      for (const event of this.events.splice(0))
        if (this.random.chance(0.8)) event();
        else this.events.push(event);
    }
  }

  private onAcknowledged(seq: number, payload: string): void {
    const isSafe = this.letters.includes(payload) || this.written.some(one => `${one.payload}` === payload);
    if (!isSafe && this.sink.status.out.dropped.offline === 0)
      throw new Error(`${payload} is acknowledged, but is nowhere`);
    this.queue.delete(seq);
  }

  private write(records: readonly SinkRecord[]): Outcome {
    const outcome = this.answer(records);
    this.requests++;
    if (outcome.kind === 'stored') this.written.push(...records);
    return outcome;
  }
}

const DOWN: Outcome = { kind: 'failed', why: 'it is down', remedy: 'Start it.' };
const sizeOf = (records: readonly SinkRecord[]) =>
  records.reduce((sum, { payload }) => sum + payload.length, 0);

function judge(records: readonly SinkRecord[]): Outcome {
  if (sizeOf(records) > 3_000) return { kind: 'rejected', why: 'too large', isTooLarge: true };
  return records.some(({ payload }) => payload.includes('bad'))
    ? { kind: 'rejected', why: 'bad' }
    : { kind: 'stored' };
}

describe('a sink', () => {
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
