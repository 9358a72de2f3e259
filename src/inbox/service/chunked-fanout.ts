import type { ByteReader } from '../../base/bytes.js';
import { ByteWriter, ByteReader as Reader } from '../../base/bytes.js';
import { Fifo } from '../../base/fifo.js';
import { STATUS } from '../../contract/contract.js';
import { InsertReader, readInserted, writeInserted } from '../../contract/inbox-messages.js';
import type { Sessions } from '../state/sessions.js';

/** An INBOX_INSERT request that is proposed in chunks. */
interface FanoutJob {
  readonly number: number;
  /** The thread that waits for the reply, or -1 if that thread is gone. */
  peer: number;
  readonly callId: number;
  readonly body: Buffer;
  readonly tenant: string;
  readonly topic: string;
  /** The client ids that separate the chunks. They may be undefined until the job reaches the front of the queue. */
  bounds: readonly string[] | undefined;
  chunksDone: number;
  receivers: number;
  dropped: number;
  readonly named: { readonly clientId: string; readonly result: number }[];
}

export interface ChunkedFanoutOptions {
  /** The approximate number of sessions per chunk. Only tests override the default. */
  readonly chunkSessions: number | undefined;
  /**
   * Proposes the request for the client ids in [from, to), where '' is an open end. `applied` or `timedOut` follows.
   */
  readonly propose: (number: number, from: string, to: string, body: Uint8Array) => void;
  /**
   * Returns true if ranges record the progress of a chunked QoS 2 message. Otherwise the message must be one log entry.
   */
  readonly tracksChunks: () => boolean;
  readonly isMovedOut: (tenant: string) => boolean;
  readonly reply: (peer: number, callId: number, body: Uint8Array) => void;
}

/** Queuing a message for this many sessions takes about 10 ms (perf/micro/store.bench.ts). */
const CHUNK_SESSIONS = 500;
/** New requests are refused while the waiting jobs exceed this size, as they are when the proposal queue is full. */
const HELD_BYTES_MAX = 64 * 1024 * 1024;

/**
 * The next chunk is proposed one full turn after the previous chunk was applied, so other requests get a turn to
 * themselves.
 */
const PAUSE_TURNS = 2;

const SINGLE_CHUNK: readonly string[] = [];

/**
 * Splits a message for very many stored sessions into one log entry per chunk of clients, because a single entry would
 * stall all other requests. Other requests get a turn between two chunks. The publisher gets its reply after the last
 * chunk.
 *
 * One message is processed at a time, and later messages on its topic wait behind it, so each session receives a
 * publisher's messages on a topic in order. A client that subscribes or unsubscribes meanwhile may or may not get the
 * message, as if it had acted before or after the publish.
 */
export class ChunkedFanout {
  private readonly options: ChunkedFanoutOptions;
  private readonly chunkSessions: number;
  private readonly waiting = new Fifo<FanoutJob>();
  private heldBytes = 0;
  /** The number of turns that must end before the next chunk is proposed. */
  private pauseTurns = 0;
  private lastNumber = 0;
  private readonly insert = new InsertReader();
  private readonly reader = new Reader();
  private readonly answer = new ByteWriter(256);

  constructor(options: ChunkedFanoutOptions) {
    this.options = options;
    this.chunkSessions = options.chunkSessions ?? CHUNK_SESSIONS;
  }

  get isFull(): boolean {
    return this.heldBytes > HELD_BYTES_MAX;
  }

  /** True if the next chunk is waiting for further turns. */
  get behind(): boolean {
    return this.pauseTurns > 0;
  }

  /** Proposes the next chunk once its pause is over. Call it after each turn of the store. */
  turned(sessions: Sessions | undefined): void {
    if (this.pauseTurns > 0 && --this.pauseTurns === 0) this.propose(sessions);
  }

  /**
   * Takes over an INBOX_INSERT, copying `body`. Returns false if the caller should propose it as one command: no
   * message on its topic is waiting, and it has few receivers or `sessions` is undefined.
   */
  take(peer: number, callId: number, body: ByteReader, sessions: Sessions | undefined): boolean {
    const { insert, waiting } = this;
    const { tenant, isForAll, packetId } = insert.over(this.reader.over(body.bytes, body.position, body.end));
    // This cheap check spares most messages a second match against the subscriptions.
    if (waiting.length === 0 && !sessions?.subscribersOf(tenant)?.mayReach(this.chunkSessions)) return false;
    if (this.options.isMovedOut(tenant)) return false;
    const { topic } = insert;
    const isChunked = isForAll && (packetId === 0 || this.options.tracksChunks());
    let bounds: readonly string[] | undefined = isChunked ? undefined : SINGLE_CHUNK;
    if (!this.hasJobFor(tenant, topic)) {
      bounds = isChunked ? this.chunkBounds(tenant, topic, sessions) : SINGLE_CHUNK;
      if (bounds.length === 0) return false;
    }
    const bytes = body.bytes.subarray(body.position, body.end);
    const job = { number: ++this.lastNumber, peer, callId, body: Buffer.from(bytes), tenant, topic, bounds };
    waiting.push({ ...job, chunksDone: 0, receivers: 0, dropped: 0, named: [] });
    this.heldBytes += bytes.length;
    // Computing the chunk bounds was enough work for this turn.
    if (waiting.length === 1) this.pauseTurns = PAUSE_TURNS;
    return true;
  }

  private hasJobFor(tenant: string, topic: string): boolean {
    const { waiting } = this;
    for (let i = 0; i < waiting.length; i++) {
      const other = waiting.at(i)!;
      if (other.topic === topic && other.tenant === tenant) return true;
    }
    return false;
  }

  private chunkBounds(tenant: string, topic: string, sessions: Sessions | undefined): readonly string[] {
    return sessions?.subscribersOf(tenant)?.chunkBounds(topic, this.chunkSessions) ?? SINGLE_CHUNK;
  }

  /** Proposes the next chunk of the oldest job. */
  private propose(sessions: Sessions | undefined): void {
    const job = this.waiting.at(0)!;
    const { number, tenant, topic, body, chunksDone } = job;
    job.bounds ??= this.chunkBounds(tenant, topic, sessions);
    this.options.propose(number, job.bounds[chunksDone - 1] ?? '', job.bounds[chunksDone] ?? '', body);
  }

  /** Adds the range's output for one chunk to its job, and replies after the last chunk or a failure. */
  applied(number: number, output: ByteReader): void {
    const job = this.waiting.at(0);
    if (job?.number !== number) return;
    const status = output.u8();
    if (status === STATUS.OK) {
      const { receivers, dropped, named } = readInserted(output);
      job.receivers += receivers;
      job.dropped += dropped;
      job.named.push(...named);
    }
    if (status !== STATUS.OK || ++job.chunksDone > job.bounds!.length) this.end(status);
    if (this.waiting.length > 0) this.pauseTurns = PAUSE_TURNS;
  }

  /**
   * Fails all waiting jobs when a chunk times out. Otherwise they could overtake the message when its publisher sends
   * it again.
   */
  timedOut(number: number): void {
    if (this.waiting.at(0)?.number === number) while (this.waiting.length > 0) this.end(STATUS.NO_QUORUM);
  }

  /** Removes the oldest job and sends its reply. */
  private end(status: number): void {
    const job = this.waiting.shift()!;
    this.heldBytes -= job.body.length;
    const answer = this.answer.reset().u8(status);
    if (status === STATUS.OK) writeInserted(answer, job);
    if (job.peer >= 0 && job.callId !== 0) this.options.reply(job.peer, job.callId, answer.view());
  }

  /** Drops the replies for a thread that has died. Its messages are still delivered. */
  peerLost(peer: number): void {
    const { waiting } = this;
    for (let i = 0; i < waiting.length; i++) if (waiting.at(i)!.peer === peer) waiting.at(i)!.peer = -1;
  }
}
