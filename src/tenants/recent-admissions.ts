/** A store's report of an admission arrives within this time. */
const REPORT_MS_MAX = 1_000;

/**
 * Estimates an amount that the stores count, so that a thread does not admit more and more while their report is under
 * way. Adding the recent admissions to the latest report would count some twice. They are added to the report from
 * before them instead, and the estimate is the higher of that sum and the latest report.
 */
export class RecentAdmissions {
  private windows: { readonly sinceMs: number; amount: number }[] = [];

  estimate(reported: number, nowMs: number): number {
    this.windows = this.windows.filter(({ sinceMs }) => nowMs - sinceMs < 2 * REPORT_MS_MAX);
    return Math.max(reported, ...this.windows.map(({ amount }) => amount));
  }

  /** Counts one admission. Call `estimate` first. */
  add(reported: number, nowMs: number): void {
    const { windows } = this;
    const last = windows.at(-1);
    if (last === undefined || nowMs - last.sinceMs >= REPORT_MS_MAX)
      windows.push({ sinceMs: nowMs, amount: reported });
    for (const window of windows) window.amount++;
  }
}
