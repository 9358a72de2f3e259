import type { ByteReader } from '../../base/bytes.js';
import { ByteWriter, ByteReader as Reader } from '../../base/bytes.js';
import { Fifo } from '../../base/fifo.js';
import { STATUS } from '../../contract/contract.js';
import { InsertReader, readInserted, writeInserted } from '../../contract/inbox-messages.js';
import type { Sessions } from '../state/sessions.js';

/** An INBOX_INSERT that goes out in shares. */
interface FanoutJob {
  readonly number: number;
  /** -1: nobody waits for the answer any more. */
  peer: number;
  readonly callId: number;
  readonly body: Buffer;
  readonly tenant: string;
  readonly topic: string;
  /** Client ids between the shares; not known before it is its turn. */
  bounds: readonly string[] | undefined;
  sharesDone: number;
  receivers: number;
  dropped: number;
  readonly named: { readonly clientId: string; readonly result: number }[];
}

export interface ChunkedFanoutOptions {
  /** Sessions that a share has, about; only tests have others than the default. */
  readonly shareSessions: number | undefined;
  /** Gives the range the request for the clients from `from` to before `to`; '' for no end. `applied` or `late` follows. */
  readonly give: (number: number, from: string, to: string, body: Uint8Array) => void;
  /** Whether ranges note how far a QoS 2 message has come. If not, it has to be one entry. */
  readonly notesShares: () => boolean;
  readonly isAway: (tenant: string) => boolean;
  readonly reply: (peer: number, callId: number, body: Uint8Array) => void;
}

/** It takes some 10 ms to put a message into their queues (perf/micro/store.bench.ts). */
const SHARE_SESSIONS = 500;
/** Waiting requests. More are refused, as they are when the lane is full. */
const HELD_BYTES_MAX = 64 * 1024 * 1024;

/** The next share is given at the end of the turn behind that which has brought the last: others have that to themselves. */
const PAUSE_TURNS = 2;

const UNDIVIDED: readonly string[] = [];

/**
 * Messages for so many stored sessions that all others would have to wait while one entry puts them into their queues. They
 * go as one entry for each share of the clients. Between two shares is a turn for what others have asked meanwhile. The
 * answer comes behind the last.
 *
 * One message at a time, and what follows on its topic waits behind it: so each session has the messages of a publisher and
 * topic in their order. Who subscribes or leaves meanwhile may get the message or not, as if it did so before or after.
 */
export class ChunkedFanout {
  private readonly options: ChunkedFanoutOptions;
  private readonly shareSessions: number;
  private readonly waiting = new Fifo<FanoutJob>();
  private heldBytes = 0;
  /** Turns that have to end before the next share. */
  private pauseTurns = 0;
  private lastNumber = 0;
  private readonly insert = new InsertReader();
  private readonly reader = new Reader();
  private readonly answer = new ByteWriter(256);

  constructor(options: ChunkedFanoutOptions) {
    this.options = options;
    this.shareSessions = options.shareSessions ?? SHARE_SESSIONS;
  }

  get isFull(): boolean {
    return this.heldBytes > HELD_BYTES_MAX;
  }

  /** Waits for turns to end. */
  get behind(): boolean {
    return this.pauseTurns > 0;
  }

  /** The store has had its turn. */
  turned(sessions: Sessions | undefined): void {
    if (this.pauseTurns > 0 && --this.pauseTurns === 0) this.give(sessions);
  }

  /** False: nothing of its topic is under way, and it is for few or there are no `sessions` to tell. `body` is copied. */
  take(peer: number, callId: number, body: ByteReader, sessions: Sessions | undefined): boolean {
    const { insert, waiting } = this;
    const { tenant, isForAll, packetId } = insert.over(this.reader.over(body.bytes, body.position, body.end));
    // Most need not be looked up twice.
    if (waiting.length === 0 && !sessions?.subscribersOf(tenant)?.mayReach(this.shareSessions)) return false;
    if (this.options.isAway(tenant)) return false;
    const { topic } = insert;
    const isDivided = isForAll && (packetId === 0 || this.options.notesShares());
    let bounds: readonly string[] | undefined = isDivided ? undefined : UNDIVIDED;
    if (!this.isUnderWay(tenant, topic)) {
      bounds = isDivided ? this.divide(tenant, topic, sessions) : UNDIVIDED;
      if (bounds.length === 0) return false;
    }
    const bytes = body.bytes.subarray(body.position, body.end);
    const wide = { number: ++this.lastNumber, peer, callId, body: Buffer.from(bytes), tenant, topic, bounds };
    waiting.push({ ...wide, sharesDone: 0, receivers: 0, dropped: 0, named: [] });
    this.heldBytes += bytes.length;
    // To divide it was enough for this turn.
    if (waiting.length === 1) this.pauseTurns = PAUSE_TURNS;
    return true;
  }

  private isUnderWay(tenant: string, topic: string): boolean {
    const { waiting } = this;
    for (let i = 0; i < waiting.length; i++) {
      const other = waiting.at(i)!;
      if (other.topic === topic && other.tenant === tenant) return true;
    }
    return false;
  }

  private divide(tenant: string, topic: string, sessions: Sessions | undefined): readonly string[] {
    return sessions?.subscribersOf(tenant)?.divide(topic, this.shareSessions) ?? UNDIVIDED;
  }

  /** The next share of the first. */
  private give(sessions: Sessions | undefined): void {
    const wide = this.waiting.at(0)!;
    const { number, tenant, topic, body, sharesDone } = wide;
    wide.bounds ??= this.divide(tenant, topic, sessions);
    this.options.give(number, wide.bounds[sharesDone - 1] ?? '', wide.bounds[sharesDone] ?? '', body);
  }

  /** `output`: what the range has said. */
  applied(number: number, output: ByteReader): void {
    const wide = this.waiting.at(0);
    if (wide?.number !== number) return;
    const status = output.u8();
    if (status === STATUS.OK) {
      const { receivers, dropped, named } = readInserted(output);
      wide.receivers += receivers;
      wide.dropped += dropped;
      wide.named.push(...named);
    }
    if (status !== STATUS.OK || ++wide.sharesDone > wide.bounds!.length) this.end(status);
    if (this.waiting.length > 0) this.pauseTurns = PAUSE_TURNS;
  }

  /** No majority has taken it in time. With it go all behind it: whoever sends it again would find it overtaken by them. */
  late(number: number): void {
    if (this.waiting.at(0)?.number === number) while (this.waiting.length > 0) this.end(STATUS.NO_QUORUM);
  }

  /** Of the first. */
  private end(status: number): void {
    const wide = this.waiting.shift()!;
    this.heldBytes -= wide.body.length;
    const answer = this.answer.reset().u8(status);
    if (status === STATUS.OK) writeInserted(answer, wide);
    if (wide.peer >= 0 && wide.callId !== 0) this.options.reply(wide.peer, wide.callId, answer.view());
  }

  /** What it has asked is done all the same. */
  peerLost(peer: number): void {
    const { waiting } = this;
    for (let i = 0; i < waiting.length; i++) if (waiting.at(i)!.peer === peer) waiting.at(i)!.peer = -1;
  }
}
