import type { MonotonicClock } from '../../common/base/env.js';

/** Earlier requests fade with this time constant. */
const WINDOW_MS = 10_000;
/** The search for a bad message also sends small batches that pass, which take about as long again. */
const SHARE_MIN = 0.25;

/** Measures how much of its recent time a sink has spent on requests that its target rejected. */
export class RejectionTime {
  private readonly clock: MonotonicClock;
  private sumMs = 0;
  private atMs = 0;

  constructor(clock: MonotonicClock) {
    this.clock = clock;
  }

  /** True if rejections limit the rate of the sink. */
  get isHigh(): boolean {
    return this.recentMs >= SHARE_MIN * WINDOW_MS;
  }

  private get recentMs(): number {
    return this.sumMs * Math.exp((this.atMs - this.clock.monotonicMs()) / WINDOW_MS);
  }

  add(tookMs: number): void {
    this.sumMs = this.recentMs + tookMs;
    this.atMs = this.clock.monotonicMs();
  }
}
