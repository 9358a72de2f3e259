import type { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { type Op, STATUS, type Status } from '../../../common/contract/contract.js';
import type { FrameBatch } from '../../kv/coprocessor/frame-batch.js';

/** The most requests that mqtt threads may be working on at once. */
const IN_FLIGHT_MAX = 256; // @tiny 1 2
/** The highest call id, after which the ids wrap around to 1. */
const CALL_ID_MAX = 0xffff_ffff;
/** A call fails after this many ticks, and its sender repeats it. Receivers drop a repeat by its deduplication id. */
const TICKS_MAX = 30;

/** Receives the STATUS of a reply, or undefined if the thread is lost or has not answered in time. */
export type CallDone = (status: Status | undefined) => void;

interface Call {
  readonly peer: number;
  readonly dueTick: number;
  readonly done: CallDone;
}

/** Sends a store's requests to the mqtt threads in turn. On a node without any, other nodes' stores relay them. */
export class ThreadCalls {
  private readonly peers: readonly number[];
  private readonly out: FrameBatch;
  private readonly calls = new Map<number, Call>();
  private lastCallId: number;
  private lastPeer = 0;
  private ticks = 0;

  /** `seed` must differ for each incarnation of this thread, so that a reply to an earlier one matches no new call. */
  constructor(peers: readonly number[], seed: number, out: FrameBatch) {
    this.peers = peers;
    this.lastCallId = seed;
    this.out = out;
  }

  get hasCapacity(): boolean {
    return this.peers.length > 0 && this.calls.size < IN_FLIGHT_MAX;
  }

  /** Sends a request to the next thread. If that thread is being replaced, `peerLost` reports the loss. */
  request(op: Op, write: (body: ByteWriter) => unknown, done: CallDone): void {
    if (this.peers.length === 0) return done(undefined);
    this.lastPeer = (this.lastPeer + 1) % this.peers.length;
    this.lastCallId = (this.lastCallId % CALL_ID_MAX) + 1;
    const peer = this.peers[this.lastPeer]!;
    this.calls.set(this.lastCallId, { peer, dueTick: this.ticks + TICKS_MAX, done });
    write(this.out.begin(peer, op, this.lastCallId));
    this.out.end();
  }

  /** Passes on the request of another store, which retries if it fails. */
  relay(peer: number, op: Op, callId: number, body: ByteReader): void {
    const reply: CallDone = status =>
      this.out.reply(peer, callId, Uint8Array.of(status ?? STATUS.UNAVAILABLE));
    if (!this.hasCapacity) return reply(undefined);
    this.request(op, writer => writer.raw(body.bytes, body.position, body.end), reply);
  }

  onResponse(peer: number, callId: number, status: Status): void {
    const call = this.calls.get(callId);
    if (call?.peer !== peer) return;
    this.calls.delete(callId);
    call.done(status);
  }

  /** Call it about once a second. */
  tick(): void {
    this.ticks++;
    this.fail(({ dueTick }) => dueTick <= this.ticks);
  }

  peerLost(lost: number): void {
    this.fail(({ peer }) => peer === lost);
  }

  private fail(isFailed: (call: Call) => boolean): void {
    for (const [callId, call] of this.calls) {
      if (!isFailed(call)) continue;
      this.calls.delete(callId);
      call.done(undefined);
    }
  }
}
