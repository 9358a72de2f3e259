import { eachStatistic, rounded, STATISTIC_NAMES } from './meter.js';
import type { HistoryReport, Statistics } from './reports.js';

/** The resolutions cover a quarter of an hour, an hour, six hours, a day and a week. */
const RESOLUTIONS = [
  { stepMs: 5_000, steps: 180 },
  { stepMs: 20_000, steps: 180 },
  { stepMs: 120_000, steps: 180 },
  { stepMs: 300_000, steps: 288 },
  { stepMs: 1_800_000, steps: 336 },
] as const;

export const HISTORY_SECONDS_MAX = 7 * 86_400;

/** The newest step is reported once it is this old. Before that, only some nodes have sampled it, and its sum would dip. */
const SETTLE_MS = 2_000;

/** Consecutive steps of one resolution. Step `n` begins at `n * stepMs` on the wall clock, so the steps of all nodes line up. */
export interface HistoryWindow {
  readonly stepMs: number;
  readonly firstStep: number;
  readonly steps: number;
}

export type Series = HistoryReport['series'];

/** Returns the window of the last `seconds`, in the finest resolution that covers them. */
export function windowOf(seconds: number, nowMs: number): HistoryWindow {
  const spanMs = Math.min(seconds, HISTORY_SECONDS_MAX) * 1_000;
  const { stepMs } = RESOLUTIONS.find(one => one.stepMs * one.steps >= spanMs)!;
  const steps = Math.ceil(spanMs / stepMs);
  return { stepMs, firstStep: Math.floor((nowMs - SETTLE_MS) / stepMs) - steps + 1, steps };
}

export function isWindow({ stepMs, firstStep, steps = 0 }: Partial<HistoryWindow>): boolean {
  const stepsMax = RESOLUTIONS.find(one => one.stepMs === stepMs)?.steps ?? 0;
  return Number.isSafeInteger(firstStep) && Number.isInteger(steps) && steps > 0 && steps <= stepsMax;
}

/** One step of one resolution. The means are in the order of `STATISTIC_NAMES`. */
export type HistoryRow = [stepMs: number, step: number, samples: number, ...means: number[]];

/** The means of one node's figures over the last week. It takes 85 kB, however long the node runs. */
export class History {
  /** The number of samples in which a client has published. */
  busySamples = 0;
  private readonly rings = new Map<number, Ring>(
    // The additional step is the one that has not settled yet.
    RESOLUTIONS.map(({ stepMs, steps }) => [stepMs, new Ring(steps + 1)]),
  );

  add(statistics: Statistics, wallMs: number): void {
    if (statistics.messagesReceivedRate > 0) this.busySamples++;
    const means = STATISTIC_NAMES.map(name => statistics[name]);
    for (const [stepMs, ring] of this.rings) ring.add(Math.floor(wallMs / stepMs), means, 1);
  }

  rows(): HistoryRow[] {
    return [...this.rings].flatMap(([stepMs, ring]) =>
      ring
        .steps()
        .map(
          ([step, samples]): HistoryRow => [
            stepMs,
            step,
            samples,
            ...STATISTIC_NAMES.map((_, at) => ring.mean(step, at)!),
          ],
        ),
    );
  }

  /** Adds the rows of an earlier run. It ignores the resolutions and figures that only another release has. */
  restore(rows: readonly HistoryRow[]): void {
    for (const [stepMs, step, samples, ...means] of rows) {
      const ring = this.rings.get(stepMs);
      if (ring?.hasRoomFor(step)) ring.add(step, means, samples);
    }
  }

  read({ stepMs, firstStep, steps }: HistoryWindow): Series {
    const ring = this.rings.get(stepMs)!;
    return eachStatistic((_, statistic) =>
      Array.from({ length: steps }, (_, at) => ring.mean(firstStep + at, statistic)),
    );
  }
}

/** A row holds its step, its number of samples, and the sum of each figure. */
const ROW = { STEP: 0, SAMPLES: 1, SUMS: 2, LENGTH: 2 + STATISTIC_NAMES.length } as const;

class Ring {
  private readonly rows: number;
  private readonly values: Float64Array;

  constructor(rows: number) {
    this.rows = rows;
    this.values = new Float64Array(rows * ROW.LENGTH);
  }

  /** Returns each step that has samples, with their number. */
  steps(): [step: number, samples: number][] {
    const { values } = this;
    return Array.from({ length: this.rows }, (_, at) => at * ROW.LENGTH)
      .filter(row => values[row + ROW.SAMPLES]! > 0)
      .map(row => [values[row + ROW.STEP]!, values[row + ROW.SAMPLES]!]);
  }

  hasRoomFor(step: number): boolean {
    const row = (step % this.rows) * ROW.LENGTH;
    return this.values[row + ROW.SAMPLES] === 0 || this.values[row + ROW.STEP] === step;
  }

  add(step: number, means: readonly number[], samples: number): void {
    const { values } = this;
    const row = (step % this.rows) * ROW.LENGTH;
    if (values[row + ROW.STEP] !== step) values.fill(0, row, row + ROW.LENGTH);
    values[row + ROW.STEP] = step;
    values[row + ROW.SAMPLES]! += samples;
    for (let statistic = 0; statistic < STATISTIC_NAMES.length; statistic++)
      values[row + ROW.SUMS + statistic]! += samples * (means[statistic] ?? 0);
  }

  mean(step: number, statistic: number): number | null {
    const { values } = this;
    const row = (step % this.rows) * ROW.LENGTH;
    const samples = values[row + ROW.STEP] === step ? values[row + ROW.SAMPLES]! : 0;
    return samples === 0 ? null : rounded(values[row + ROW.SUMS + statistic]! / samples);
  }
}
