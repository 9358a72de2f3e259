import type { ByteWriter } from '../../../common/base/bytes.js';
import type { StopPlan } from '../../../common/contract/stop.js';
import type { WorkWaiter } from '../thread/work-limit.js';

/**
 * A thread that stops ends its sessions itself while it has time, and leaves the others (contract/stop.ts). Its
 * own ends are sooner and know which messages were sent, so it ends up to this many even without time.
 */
export const ENDS_AT_STOP_MAX = 256;

/** The work that the broker owes for a closed connection. */
export interface UnfinishedEnd extends WorkWaiter {
  /**
   * False for a clean session in a cluster. Another node has its will without a deduplication id, and would
   * repeat it if the stop ran out of time during this end.
   */
  readonly isWorthTime: boolean;
  /** True while this thread has messages for the stored session, which would be lost with the thread. */
  readonly holdsMessages: boolean;
  /** Returns whether the readers of the stop's record would do the same. */
  isCoveredBy(plan: StopPlan): boolean;
  /** Appends a LeftWill if only this thread has the will. */
  writeWill(writer: ByteWriter): void;
  /** Keeps the will from being published again, if it still waits. */
  onWillPublishedElsewhere(): void;
}

interface Closing {
  /** Null if the connection had no session yet. */
  end: UnfinishedEnd | null;
  callbacks: (() => void)[] | null;
  /** The end of the session, if that waits for a slot. */
  postponed: WorkWaiter | null;
  /** True if somebody needs the client id, so that the end must not wait. */
  isUrgent: boolean;
}

/** Tracks closed connections that still own their client ids, and the callbacks that wait for their release. */
export class ClosingSessions {
  /** Null until the node stops. */
  stopPlan: StopPlan | null = null;
  /** Returns whether the stop has time to begin further ends that it could leave. */
  hasTime = (): boolean => false;
  /** True once the node no longer waits for this thread's sessions. */
  isOutOfTime = false;
  /** The connections whose ends the stop could have left, but has begun and not yet finished. */
  readonly begunAtStop = new Set<number>();
  private endsAtStop = 0;
  private readonly byConnection = new Map<number, Closing>();

  begin(connection: number): Closing {
    let closing = this.byConnection.get(connection);
    if (closing === undefined)
      this.byConnection.set(
        connection,
        (closing = { end: null, callbacks: null, postponed: null, isUrgent: false }),
      );
    return closing;
  }

  /** Records that the end of a session waits for a slot. Returns false if it must not wait. */
  postpone(connection: number, end: WorkWaiter): boolean {
    const closing = this.begin(connection);
    if (!closing.isUrgent) closing.postponed = end;
    return !closing.isUrgent;
  }

  /** Returns true if a stop leaves an end to others. The end still takes place here if its client returns meanwhile. */
  leaves(connection: number, end: UnfinishedEnd): boolean {
    const { stopPlan } = this;
    if (stopPlan === null || !end.isCoveredBy(stopPlan)) return false;
    const mayBegin = ++this.endsAtStop <= ENDS_AT_STOP_MAX || (end.isWorthTime && this.hasTime());
    if (!mayBegin && this.postpone(connection, end)) return true;
    this.begunAtStop.add(connection);
    return false;
  }

  /** Counts the ends that a stop has not finished. Those that it reports as left no longer begin. */
  report(): { left: number; abandoned: number } {
    const plan = this.stopPlan!;
    const counts = { left: 0, abandoned: 0 };
    this.endsAtStop = ENDS_AT_STOP_MAX;
    this.hasTime = () => false;
    for (const { end } of this.byConnection.values()) {
      if (end === null) continue;
      const isCovered = end.isCoveredBy(plan);
      if (isCovered) counts.left++;
      if (!isCovered || end.holdsMessages) counts.abandoned++;
    }
    return counts;
  }

  /** Appends the unpublished wills that the file of a stop can keep. Returns false if it has stopped at `bytesMax`. */
  writeWills(writer: ByteWriter, bytesMax = Number.POSITIVE_INFINITY): boolean {
    const plan: StopPlan = { stores: [], cleanWills: 'file' };
    for (const { end } of this.byConnection.values()) {
      if (writer.length >= bytesMax) return false;
      if (end?.isCoveredBy(plan)) end.writeWill(writer);
    }
    return true;
  }

  /** Ends a closed connection's session out of turn, because a newer connection or an operator waits for it. */
  hurry(connection: number): void {
    const closing = this.byConnection.get(connection);
    if (closing === undefined) return;
    closing.isUrgent = true;
    closing.postponed?.onSlot();
  }

  /** Notes that another node has published the will of a connection that has closed. */
  onWillPublishedElsewhere(connection: number): void {
    this.byConnection.get(connection)?.end?.onWillPublishedElsewhere();
  }

  /** Calls `done` when the connection's session has left this shard, or at once if it already has. */
  whenGone(connection: number, done: () => void): void {
    const closing = this.byConnection.get(connection);
    if (closing === undefined) done();
    else (closing.callbacks ??= []).push(done);
  }

  /** Records that the connection's session has left this shard, and calls the waiting callbacks. */
  end(connection: number): void {
    if (this.stopPlan !== null) this.begunAtStop.delete(connection);
    const closing = this.byConnection.get(connection);
    if (closing === undefined) return;
    this.byConnection.delete(connection);
    if (closing.callbacks !== null) for (const done of closing.callbacks) done();
  }
}
