import { DATE_ERROR_MS, Dates } from '../../common/base/dates.js';
import type { ClusterClock } from '../../common/base/env.js';

/** The durable copy of a sink's dates. */
export interface SavedDates {
  /** Returns what this node knows to be saved. */
  read(): Dates | undefined;
  /** True while the node may be about to learn of a newer copy. */
  isReading(): boolean;
  /** Asks to replace the copy. The request may fail unnoticed. */
  save(dates: Dates): void;
}

const SAVE_AGAIN_MS = 1_000;
/** A sink waits this long for its dates to be saved. It then goes on, because it may be what empties a full disk. */
const SAVE_MS_MAX = 10_000;

/**
 * Gives the stored messages of a sink their timestamps. A repeated message must get the same one, because it is part of the
 * target's key, but the node's dates change when a clock is corrected (base/dates.ts).
 *
 * The sink therefore has dates of its own. A correction changes them only for later times than any message that the
 * target may have got, and is saved before it is used. A successor on any node thus finds the same timestamps. Nothing is
 * saved as long as the date equals cluster time.
 */
export class SinkDates {
  private readonly clock: ClusterClock;
  private readonly saved: SavedDates;
  /** Undefined until the sink has first used or changed its dates. */
  private own: Dates | undefined;
  /** No message with a later cluster time has been written, by this sink or by its predecessors. */
  private writtenUntilMs: number;
  /** The monotonic times of a change that is not known to be saved. */
  private unsaved: { readonly sinceMs: number; dueMs: number } | undefined;

  constructor(clock: ClusterClock, saved: SavedDates) {
    this.clock = clock;
    this.saved = saved;
    this.writtenUntilMs = clock.clusterMs();
  }

  private get dates(): Dates {
    return this.own ?? this.saved.read() ?? new Dates();
  }

  /** Follows a correction of the clock. Returns false while the sink must not write. Call it before each batch. */
  update(): boolean {
    const { clock, dates } = this;
    const nowMs = clock.clusterMs();
    const aheadMs = clock.dateAheadMs?.() ?? 0;
    const fromMs = this.writtenUntilMs + 1;
    const nextMs = Math.max(nowMs, fromMs);
    if (Math.abs(dates.dateOf(nextMs) - nextMs - aheadMs) >= DATE_ERROR_MS) {
      if (this.saved.isReading()) return false;
      this.own = dates.changedFrom(fromMs, aheadMs);
      this.unsaved = { sinceMs: clock.monotonicMs(), dueMs: 0 };
    }
    return this.awaitSave();
  }

  private awaitSave(): boolean {
    const { unsaved, saved, dates } = this;
    if (unsaved === undefined) return true;
    if (String(saved.read()?.periods) === String(dates.periods)) {
      this.unsaved = undefined;
      return true;
    }
    const nowMs = this.clock.monotonicMs();
    if (nowMs >= unsaved.dueMs) {
      unsaved.dueMs = nowMs + SAVE_AGAIN_MS;
      saved.save(dates);
    }
    return nowMs - unsaved.sinceMs >= SAVE_MS_MAX;
  }

  /** Returns the timestamp of a message that is about to be written. */
  timestampOf(publishedAtMs: number): number {
    this.own ??= this.dates;
    this.writtenUntilMs = Math.max(this.writtenUntilMs, publishedAtMs);
    return this.own.dateOf(publishedAtMs);
  }
}
