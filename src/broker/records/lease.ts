/**
 * The state of a node's copy of the records.
 * - `current`: the copy has every change, apart from those of the last moments.
 * - `reading`: the copy may lack changes, and the node expects to have read them soon. Logins wait.
 * - `stale`: the copy may lack changes, and the map does not answer. `auth.staleRecords` says who is admitted.
 */
export type CopyState = 'current' | 'reading' | 'stale';

/** A state, and the time up to which other threads may rely on it. After that they assume `reading`. */
export interface CopyStatus {
  readonly state: CopyState;
  readonly untilMs: number;
}

// These times tolerate slow threads, so tests do not scale them.
export const TICK_MS = 500;
/** A longer gap between two ticks is a stall of the process. */
export const STALL_MS = 2_000;
/** A response of the map proves contact for this long after the question. That outlasts the election of a leader. */
export const LEASE_MS = 5_000;
/** Logins wait this long for the records. A starting node waits longer, because a new cluster must create its map. */
export const WAIT_MS = 5_000;
const START_WAIT_MS = 10_000;
/** Each page of a listing extends the wait to at least this time, so that many records do not exhaust it. */
const PAGE_WAIT_MS = 2_000;

/**
 * Decides whether a node's copy of the records is current. It is a pure state machine.
 *
 * A node hears of changes only while it runs and reaches the cluster. An epoch is a period in which it has done both
 * without a gap. The copy is current while the epoch lasts, once a listing that began in this epoch is complete.
 */
export class Lease {
  epoch = 0;
  private listedEpoch = -1;
  private contactUntilMs = Number.NEGATIVE_INFINITY;
  private tickMs: number;
  private waitUntilMs: number;

  constructor(nowMs: number) {
    this.tickMs = nowMs;
    this.waitUntilMs = nowMs + START_WAIT_MS;
  }

  status(nowMs: number): CopyStatus {
    const stallMs = this.tickMs + STALL_MS;
    if (nowMs >= stallMs) return { state: 'reading', untilMs: stallMs };
    if (this.listedEpoch === this.epoch && nowMs < this.contactUntilMs)
      return { state: 'current', untilMs: Math.min(stallMs, this.contactUntilMs) };
    return { state: nowMs < this.waitUntilMs ? 'reading' : 'stale', untilMs: stallMs };
  }

  /** Returns true if the process has stalled, so that the records must be listed again. */
  onTick(nowMs: number): boolean {
    const hasStalled = nowMs >= this.tickMs + STALL_MS;
    this.tickMs = nowMs;
    if (hasStalled) this.beginEpoch(nowMs);
    return hasStalled;
  }

  /** Takes the map's response to a probe. Returns true if it ends a gap, so that the records must be listed again. */
  onContact(requestedMs: number, nowMs: number): boolean {
    const endsGap = nowMs >= this.contactUntilMs && nowMs < requestedMs + LEASE_MS;
    this.contactUntilMs = Math.max(this.contactUntilMs, requestedMs + LEASE_MS);
    if (endsGap) this.beginEpoch(nowMs);
    return endsGap;
  }

  /** A node without contact expects the map to answer when it meets another node. */
  onNodeJoined(nowMs: number): void {
    if (this.status(nowMs).state !== 'current') this.wait(nowMs + WAIT_MS);
  }

  onPage(nowMs: number): void {
    if (this.status(nowMs).state === 'reading') this.wait(nowMs + PAGE_WAIT_MS);
  }

  /** `epoch` is the one in which the listing began. */
  onListed(epoch: number): void {
    this.listedEpoch = epoch;
  }

  /** A read has failed, so the copy may lack a change although the probes are answered. */
  onReadFailed(nowMs: number): void {
    if (this.status(nowMs).state === 'current') this.wait(nowMs + WAIT_MS);
    this.listedEpoch = -1;
  }

  private beginEpoch(nowMs: number): void {
    this.epoch++;
    this.wait(nowMs + WAIT_MS);
  }

  private wait(untilMs: number): void {
    this.waitUntilMs = Math.max(this.waitUntilMs, untilMs);
  }
}
