import { assert } from './assert.js';

/** The settings of a {@link BatchLimit}. */
export interface BatchSettings {
  /** The largest batch, whatever the latency allows. */
  readonly itemsMax: number;
  /** The number of batches in flight at a time. */
  readonly inFlightMax: number;
  /** The extra latency that batching may add, in milliseconds. */
  readonly latencyTargetMs: number;
}

/** The initial and the smallest limit. Smaller batches would cost the same overhead and gain nothing. */
const ITEMS_MIN = 16;
const DECREASE = 0.75;
/** A full batch within the target raises the limit by this fraction of `itemsMax`, capped by INCREASE_OF_LIMIT. */
const INCREASE = 1 / 32;
const INCREASE_OF_LIMIT = 1 / 4;
/** The pace is measured for at least this long and this many latencies, so that one pause does not distort it. */
const PACE_MS = 1_000;
const PACE_LATENCIES = 8;
/** A measurement is discarded if the limit grew by this factor during it. */
const GROWING = 1.5;
/** A measured pace expires after this multiple of the time that it took to measure. */
const PACE_KEPT = 10;
/** The shortest latency is measured again at this interval, with a few small batches. */
const PROBE_MS = 10_000;

/**
 * Adaptive batching without timers. Items that arrive while batches are in flight wait and then leave together, so
 * batches are small under light load and large under heavy load. The owner of the queue asks this class for the batch
 * size and for the expected waiting time.
 *
 * The limit adapts by additive increase and multiplicative decrease (Chiu and Jain 1989). A full batch that returns in
 * time raises it, and a late batch lowers it. A batch is in time if it exceeds the shortest latency by no more than the
 * target. So a long network path or a slow handler does not shrink batches, but latency that grows with the batch size
 * does, because queued items wait for it. The shortest latency is measured again periodically with small batches, as in
 * BBR (Cardwell and others 2016).
 */
export class BatchLimit {
  private readonly settings: BatchSettings;
  private readonly itemsMin: number;
  private limit: number;
  private shortestMs = Number.POSITIVE_INFINITY;
  /** The shortest latency of the running probe. */
  private probedMs = Number.POSITIVE_INFINITY;
  private probesLeft = 0;
  private nextProbeMs = Number.NaN;
  private settledAtMs = Number.NEGATIVE_INFINITY;
  /** The time and the items of full batches since the measurement began. */
  private busyMs = 0;
  private busyItems = 0;
  /** The limit when the measurement began. */
  private busyLimit = 0;
  /** The last measured pace in milliseconds per item, and the time at which it expires. */
  private paceMs = 0;
  private paceUntilMs = Number.NEGATIVE_INFINITY;

  constructor(settings: BatchSettings) {
    const { itemsMax, inFlightMax, latencyTargetMs } = settings;
    assert(itemsMax >= 1 && inFlightMax >= 1 && latencyTargetMs > 0, 'a batch has room and time');
    this.settings = settings;
    this.itemsMin = Math.min(ITEMS_MIN, itemsMax);
    this.limit = this.itemsMin;
  }

  /** The number of items that the next batch may hold. */
  get items(): number {
    return this.probesLeft > 0 ? this.itemsMin : Math.floor(this.limit);
  }

  /** Records a completed batch. Call it in the order of sending. `wasFull` means that more items were waiting. */
  settled(items: number, sentMs: number, nowMs: number, wasFull: boolean): void {
    const { itemsMax, latencyTargetMs } = this.settings;
    const latencyMs = nowMs - sentMs;
    const sinceMs = nowMs - Math.max(sentMs, this.settledAtMs);
    this.settledAtMs = nowMs;
    this.shortestMs = Math.min(this.shortestMs, latencyMs);
    if (this.isProbing(latencyMs, nowMs)) return;
    if (wasFull) this.measure(items, sinceMs, nowMs);
    if (latencyMs - this.shortestMs > latencyTargetMs)
      this.limit = Math.max(this.itemsMin, this.limit * DECREASE);
    else if (wasFull) this.limit = Math.min(itemsMax, this.limit + this.increase);
  }

  /** Returns how many milliseconds `items` take at the pace of recent full batches, or 0 if the pace is unknown. */
  expectedMs(items: number, nowMs: number): number {
    return nowMs < this.paceUntilMs ? items * this.paceMs : 0;
  }

  /**
   * Measures the pace. While the limit is still growing, the pace reflects the limit and not the server, and is
   * ignored.
   */
  private measure(items: number, sinceMs: number, nowMs: number): void {
    if (this.busyItems === 0) this.busyLimit = this.limit;
    this.busyMs += sinceMs;
    this.busyItems += items;
    if (this.busyMs < Math.max(PACE_MS, PACE_LATENCIES * this.shortestMs)) return;
    if (this.limit < this.busyLimit * GROWING) {
      this.paceMs = this.busyMs / Math.max(1, this.busyItems);
      this.paceUntilMs = nowMs + PACE_KEPT * this.busyMs;
    }
    this.busyMs = 0;
    this.busyItems = 0;
  }

  private get increase(): number {
    return Math.max(1, Math.min(this.settings.itemsMax * INCREASE, this.limit * INCREASE_OF_LIMIT));
  }

  /** Runs the latency probe. It lasts until batches return that had only small batches ahead of them. */
  private isProbing(latencyMs: number, nowMs: number): boolean {
    if (this.probesLeft > 0) {
      this.probedMs = Math.min(this.probedMs, latencyMs);
      if (--this.probesLeft === 0) this.shortestMs = this.probedMs;
      return true;
    }
    if (nowMs < this.nextProbeMs) return false;
    if (!Number.isNaN(this.nextProbeMs)) {
      this.probesLeft = 2 * this.settings.inFlightMax;
      this.probedMs = Number.POSITIVE_INFINITY;
    }
    this.nextProbeMs = nowMs + PROBE_MS;
    return false;
  }
}
