import type { DeltaMessage } from './message.js';

/** A delta that was sent and is not acknowledged. */
export interface Outgoing {
  readonly message: DeltaMessage;
  resends: number;
  dueMs: number;
}

/**
 * A replicator's state for one neighbour. `bit` represents the neighbour in `Dot.knownBy`. Neighbours beyond the 31st
 * have no bit, and only get some updates twice. A bit can be reused safely: the new neighbour starts at the end of the
 * log, so stale bits on older dots withhold no update from it.
 */
export class Neighbour {
  readonly id: number;
  readonly bit: number;
  /** The number of the next update to send. */
  cursor: number;
  /** The time at which the root digest is sent next. Updates can postpone it until `quietRootDueMs` at the latest. */
  rootDueMs: number;
  quietRootDueMs = Number.POSITIVE_INFINITY;
  /** The unacknowledged deltas, oldest first. There are at most `windowDeltas`. */
  unacked: Outgoing[] = [];
  /** A lower bound for the time of the next resend, or Infinity if there is none. */
  resendDueMs = Number.POSITIVE_INFINITY;
  /** True if updates are waiting because the window is full. */
  isBlocked = false;
  /** True until the neighbour's first root digest has been scheduled. */
  isNew = true;
  /** True if updates are pushed to the neighbour. Otherwise it is sent the root digest a little later. */
  isEager = true;
  /** True if the neighbour has stopped acknowledging. It gets no deltas until it sends a message again. */
  isSilent = false;
  /** The number of consecutive repairs, and the start time of the last one. */
  repairs = 0;
  repairedMs = Number.NEGATIVE_INFINITY;

  constructor(id: number, bit: number, cursor: number, rootDueMs: number) {
    this.id = id;
    this.bit = bit;
    this.cursor = cursor;
    this.rootDueMs = rootDueMs;
  }
}
