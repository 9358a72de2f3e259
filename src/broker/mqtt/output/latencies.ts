import type { CounterBlock } from '../../../common/base/metrics.js';

/** The runs are counted before the end of the turn if there are more than this. */
const RUNS_MAX = 256;

/**
 * Measures the time from the arrival of messages until a turn's output is written, for one histogram.
 *
 * Arrivals are dated to the millisecond, so most messages of a turn share their time with the previous one. Such a run is one
 * observation with a weight. A message therefore costs one comparison and one addition, and the clock is read once in a turn.
 */
export class Latencies {
  private readonly counters: CounterBlock;
  private readonly histogram: number;
  private readonly readClockMs: () => number;
  /** The cluster time and the number of messages of each run, in pairs. */
  private readonly runs = new Float64Array(2 * RUNS_MAX);
  private end = 0;

  constructor(counters: CounterBlock, histogram: number, readClockMs: () => number) {
    this.counters = counters;
    this.histogram = histogram;
    this.readClockMs = readClockMs;
  }

  add(arrivedAtMs: number, count: number): void {
    const { runs, end } = this;
    if (end > 0 && runs[end - 2] === arrivedAtMs) return void (runs[end - 1]! += count);
    if (end === runs.length) this.flush();
    runs[this.end++] = arrivedAtMs;
    runs[this.end++] = count;
  }

  /** Call it when the turn's output is written. */
  flush(): void {
    const { runs, end } = this;
    if (end === 0) return;
    const nowMs = this.readClockMs();
    for (let at = 0; at < end; at += 2)
      this.counters.observe(this.histogram, Math.max(0, nowMs - runs[at]!) / 1000, runs[at + 1]);
    this.end = 0;
  }
}
