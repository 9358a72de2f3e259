/** Decides whether a device is overdue. The decision is pure, and takes the joined summary of all nodes. */
import { isUnlisted, OUTCOME, type Summary, timelineOf } from '../../../common/clients/device-record.js';
import type { Expectation } from '../../../common/clients/devices.js';
import { mergeOutages, type Outage } from './downtime.js';
import { estimatedSeconds } from './estimate.js';
import type { Rules } from './rules.js';

/** Returns the time of the last PUBLISH, or that of the first connection if there is none. */
export function silentSinceMs(summary: Summary): number {
  return summary.publishedAtMs || timelineOf(summary).firstSecond * 1000;
}

/** Moves a deadline to one period after the outages that it has met. An outage does not excuse a device that was overdue before it. */
export function dueAfter(lateAtMs: number, periodMs: number, outages: readonly Outage[]): number {
  let dueAtMs = lateAtMs;
  for (const outage of outages) if (outage[0] <= dueAtMs) dueAtMs = Math.max(dueAtMs, outage[1] + periodMs);
  return dueAtMs;
}

/** The expectations of all devices at one moment. */
export class Expectations {
  readonly rules: Rules;
  readonly nowMs: number;
  /** False if some node does not answer. */
  isWhole = true;
  readonly outages: readonly Outage[];

  constructor(rules: Rules, outages: readonly Outage[], nowMs: number) {
    this.rules = rules;
    this.outages = mergeOutages(outages);
    this.nowMs = nowMs;
  }

  /** Returns undefined if nothing is expected of the device. */
  of(key: string, summary: Summary): Expectation | undefined {
    if (isUnlisted(summary)) return undefined;
    const rule = this.rules.of(key);
    const periodSeconds = rule ? rule.periodSeconds : estimatedSeconds(summary.timeline, this.outages);
    if (periodSeconds === undefined) return undefined;
    const periodMs = periodSeconds * 1000;
    const lateAtMs = silentSinceMs(summary) + periodMs;
    const dueAtMs = dueAfter(lateAtMs, periodMs, this.outages);
    const status = this.nowMs <= lateAtMs ? 'on-time' : this.statusOfLate(summary, periodMs, dueAtMs);
    return { source: rule ? 'rule' : 'estimate', prefix: rule?.prefix, periodSeconds, dueAtMs, status };
  }

  /** Changing ids may belong to several devices, of which only one is known to report. */
  ofFolded(key: string, summary: Summary): Expectation | undefined {
    const expected = this.of(key, summary);
    return expected?.status === 'on-time' ? { ...expected, status: 'folded' } : expected;
  }

  private statusOfLate(summary: Summary, periodMs: number, dueAtMs: number): Expectation['status'] {
    const { nowMs } = this;
    const hasStayed =
      summary.outcome === OUTCOME.CONNECTED && nowMs - timelineOf(summary).connectedAtMs > periodMs;
    if (!this.isWhole && !hasStayed) return 'unknown';
    return nowMs <= dueAtMs ? 'grace' : 'overdue';
  }
}
