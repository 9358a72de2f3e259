import { crc32 } from 'node:zlib';
import { bridges } from '../../../../../src/broker/config/bridges.js';
import { Publication } from '../../../../../src/broker/mqtt/message/publication.js';
import { MemoryAccount } from '../../../../../src/broker/mqtt/thread/memory-ledger.js';
import { Message } from '../../../../../src/common/contract/message.js';
import { decodeBatch, type SinkRecord } from '../../../../../src/integrations/connector/sink-record.js';
import type { Outcome } from '../../../../../src/integrations/sink/outcome.js';
import { Sink } from '../../../../../src/integrations/sink/sink.js';
import type { SeededRandom } from '../../../sim/random.js';

export const publicationOf = (payload: string, more: Partial<Message> = {}) =>
  Publication.of(
    Object.assign(new Message(), { topic: Buffer.from('t'), payload: Buffer.from(payload), qos: 1, ...more }),
  );
const payloadOf = ({ buffer, payloadStart, payloadEnd }: Publication) =>
  buffer.toString('utf8', payloadStart, payloadEnd);
/** A stored payload may name its topic before a colon. */
export const topicOf = (payload: string) => /^(\w+):/.exec(payload)?.[1] ?? 't';

/** A sink between a model of its queue and a model of its target. */
export class World {
  sink: Sink;
  readonly queue = new Map<number, string>();
  readonly written: SinkRecord[] = [];
  readonly letters: string[] = [];
  /** The messages whose dead letters had no room. */
  readonly dropped: string[] = [];
  lettersMax = Number.POSITIVE_INFINITY;
  answer: (records: readonly SinkRecord[]) => Outcome = () => ({ kind: 'stored' });
  stepMs = 500;
  /** One sink may take a third of it. */
  readonly memory = new MemoryAccount(192 * 2 ** 20);
  requests = 0;
  pipelined = 0;
  /** The most stored messages that the sink has had at once. */
  heldMax = 0;
  private readonly random: SeededRandom;
  private events: (() => void)[] = [];
  private readonly writes: (() => void)[] = [];
  private last: Outcome = { kind: 'stored' };
  private readonly safe = new Set<string>();
  private held = 0;
  nowMs = 0;
  private lastSeq = 0;
  private sentSeq = 0;

  constructor(random: SeededRandom, more: object = {}) {
    this.random = random;
    this.sink = this.newSink(more);
  }

  /** Replaces the sink. After a reload it inherits from the old one, and after a kill or a rename it has only the queue. */
  restart(isReload: boolean, more: object): void {
    const old = this.sink;
    this.sink = this.newSink(more);
    this.sentSeq = this.held = this.writes.length = this.events.length = 0;
    if (isReload) this.sink.inherit(old);
  }

  private newSink(more: object): Sink {
    const { random } = this;
    const ignore = () => undefined;
    const sink = new Sink({
      name: 'sink',
      settings: bridges.parse({ sink: { url: 'http://far', topics: [{ filter: '#' }], ...more } }).sink!,
      env: {
        clock: { clusterMs: () => this.nowMs, monotonicMs: () => this.nowMs },
        random,
        log: { debug: ignore, info: ignore, warn: ignore, error: ignore },
      },
      memory: this.memory,
      savedDates: { read: () => undefined, isReading: () => false, save: ignore },
      write: ({ batch, isPipelined }, done) =>
        this.writes.push(() => {
          const records = decodeBatch(batch as Buffer, 'sink', 'default', crc32);
          this.pipelined += Number(isPipelined);
          this.last = isPipelined && this.last.kind !== 'stored' ? DOWN : this.write(records);
          done(this.last);
        }),
      deadLetter: (publication, _, done, __, ifNoRoom) => {
        const attempt = () => {
          const hasRoom = this.letters.length < this.lettersMax;
          if (!hasRoom && ifNoRoom === 'wait') return void this.events.push(attempt);
          if (!hasRoom && ifNoRoom === 'return') return done('returned');
          (hasRoom ? this.letters : this.dropped).push(payloadOf(publication));
          done(hasRoom ? 'kept' : 'dropped');
        };
        this.events.push(attempt);
      },
      flushSoon: ignore,
      onStateChanged: ignore,
    });
    sink.onLocalReady([]);
    return sink;
  }

  get payloads(): string[] {
    return this.written.map(({ payload }) => `${payload}`);
  }

  store(...payloads: string[]): void {
    for (const payload of payloads) this.queue.set(++this.lastSeq, payload);
  }

  pushUnstored(payload: string): void {
    this.sink.push({ publication: publicationOf(payload), seq: 0, acknowledge: () => undefined });
  }

  reconnect(): void {
    this.sink.onLocalLost('a test');
    this.sink.onLocalReady([]);
    this.sentSeq = this.held = 0;
  }

  run(steps: number): void {
    for (let left = steps; left > 0; left--) {
      this.nowMs += this.stepMs;
      while (this.sentSeq < this.lastSeq && !this.sink.isFull && this.held < this.sink.inflightMax) {
        const seq = ++this.sentSeq;
        const payload = this.queue.get(seq);
        if (payload === undefined) continue;
        this.heldMax = Math.max(this.heldMax, ++this.held);
        this.sink.push({
          publication: publicationOf(payload, { topic: Buffer.from(topicOf(payload)) }),
          seq,
          acknowledge: () => this.onAcknowledged(seq, payload),
        });
      }
      this.sink.flush();
      if (this.random.chance(0.8)) this.writes.shift()?.();
      for (const event of this.events.splice(0))
        if (this.random.chance(0.8)) event();
        else this.events.push(event);
    }
  }

  /** Sends good messages until none waits, because the last bad ones need another to be compared with. Returns those. */
  drain(): string[] {
    const sent: string[] = [];
    do {
      sent.push(`s last ${this.lastSeq}`);
      this.store(sent.at(-1)!);
      this.run(300);
    } while ((this.queue.size > 0 || this.sink.status.state !== 'connected') && sent.length < 100);
    return sent;
  }

  private onAcknowledged(seq: number, payload: string): void {
    const isSafe = this.letters.includes(payload) || this.dropped.includes(payload) || this.safe.has(payload);
    if (!isSafe && this.sink.status.out.dropped.offline === 0)
      throw new Error(`${payload} is acknowledged, but is nowhere`);
    this.queue.delete(seq);
    this.held--;
  }

  private write(records: readonly SinkRecord[]): Outcome {
    const outcome = this.answer(records);
    this.requests++;
    const stored = records.filter((_, at) => outcome.kind === 'stored' || outcome.stored?.has(at));
    this.written.push(...stored);
    for (const { payload } of stored) this.safe.add(`${payload}`);
    return outcome;
  }
}

export const DOWN: Outcome = { kind: 'failed', reason: 'it is down', remedy: 'Start it.' };
export const STORED: Outcome = { kind: 'stored' };
export const INVALID: Outcome = { kind: 'rejected', reason: '400' };
export const AMBIGUOUS: Outcome = { kind: 'rejected', reason: '500', isAmbiguous: true };
export const ABORTED: Outcome = { kind: 'failed', reason: '502', isAborted: true };
export const TIMEOUT: Outcome = { kind: 'failed', reason: 'no answer', isTimeout: true };
