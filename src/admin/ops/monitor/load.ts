/** The averaging windows, in minutes. */
export const LOAD_WINDOWS = [1, 5, 15] as const;

/** A rate per minute, as exponential moving averages like the load averages of `uptime`. */
export class Load {
  private readonly averages = LOAD_WINDOWS.map(() => 0);
  private count = 0;

  /**
   * Returns one average for each window. `count` is the total since the start, `minutes` the time since the last call.
   */
  update(count: number, minutes: number): readonly number[] {
    if (minutes <= 0) return this.averages;
    // The total falls when a thread restarts and counts from 0 again.
    const perMinute = Math.max(0, count - this.count) / minutes;
    this.count = count;
    for (const [index, window] of LOAD_WINDOWS.entries()) {
      const average = this.averages[index]!;
      this.averages[index] = perMinute + Math.exp(-minutes / window) * (average - perMinute);
    }
    return this.averages;
  }
}
