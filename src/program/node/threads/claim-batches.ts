import type { Wire } from '../../../broker/mqtt/peers/caller.js';
import { ByteWriter } from '../../../common/base/bytes.js';
import { OP } from '../../../common/contract/contract.js';

export interface ClaimBatchesOptions {
  readonly wire: Wire;
  /** The mesh index of the main thread, which holds the session directory. */
  readonly main: number;
  readonly monotonicMs: () => number;
  readonly schedule: () => void;
  /** Asks for a turn after this many milliseconds. */
  readonly scheduleIn: (ms: number) => void;
}

/** A batch is sent at the end of the turn in which it reaches this age. */
export const BATCH_MS_MAX = 2;
/** A read may end a turn of its own, so only the second turn after it is sure to follow a look at the sockets. */
const QUIET_TURNS = 2;
/** While clients arrive independently of each other, batches of claims are this far apart. */
export const PACE_MS = 8;
/** After a wait that has gathered no further claim, this many batches do not wait. */
export const UNPACED_BATCHES = 64;

/**
 * Gathers an mqtt thread's frames for the session directory of a cluster while clients keep arriving. libuv accepts one
 * connection in a turn, so each claim would otherwise travel alone: to the main thread, to the registrar, and as a read to
 * the store.
 *
 * The thread takes another turn at once, and sends the batch when turns add no more frames. It sleeps on a batch only if
 * that closely follows another one. The clients of a batch also subscribe together, and so share the rounds of all nodes
 * for their routes and retained messages. A program that connects one client after the other is rarely held up.
 */
export class ClaimBatches implements Wire {
  private readonly options: ClaimBatchesOptions;
  /** The frames of the batch, each behind its length. */
  private readonly frames = new ByteWriter();
  private beganMs = 0;
  /** The number of turns that have ended since the last frame was added. */
  private turns = 0;
  private claims = 0;
  private sentMs = Number.NEGATIVE_INFINITY;
  private hasWaited = false;
  private unpaced = 0;

  constructor(options: ClaimBatchesOptions) {
    this.options = options;
  }

  get congested(): boolean {
    return this.options.wire.congested;
  }

  send(peer: number, bytes: Uint8Array, start: number, end: number): boolean {
    const { wire, main, monotonicMs } = this.options;
    if (peer !== main) return wire.send(peer, bytes, start, end);
    if (this.frames.length === 0) this.beganMs = monotonicMs();
    this.frames.blob(bytes, start, end);
    this.turns = 0;
    if (bytes[start] === OP.DICT_CLAIM) this.claims++;
    return true;
  }

  isPeerBehind(peer: number): boolean {
    return this.options.wire.isPeerBehind?.(peer) === true;
  }

  publish(peer: number): void {
    this.options.wire.publish(peer);
  }

  /** Sends the batch, or asks for another turn. Call it at the end of each turn, before the rings are published. */
  turn(): void {
    const { frames } = this;
    if (frames.length === 0) return;
    const { wire, main, monotonicMs, schedule } = this.options;
    const nowMs = monotonicMs();
    if (this.waitsForPace(nowMs)) return;
    if (this.turns++ < QUIET_TURNS && nowMs - this.beganMs < BATCH_MS_MAX) return schedule();
    if (this.claims > 0) this.sentMs = nowMs;
    this.unpaced = this.hasWaited && this.claims < 2 ? UNPACED_BATCHES : Math.max(0, this.unpaced - 1);
    this.hasWaited = false;
    this.claims = 0;
    for (let at = 0; at < frames.length;) {
      const start = at + 4;
      at = start + frames.bytes.readUInt32LE(at);
      wire.send(main, frames.bytes, start, at);
    }
    frames.reset();
  }

  private waitsForPace(nowMs: number): boolean {
    const leftMs = this.sentMs + PACE_MS - nowMs;
    if (leftMs <= 0 || this.claims === 0 || this.unpaced > 0) return false;
    // A timer may fire up to a millisecond early.
    if (!this.hasWaited) this.options.scheduleIn(Math.ceil(leftMs) + 1);
    return (this.hasWaited = true);
  }
}
