import type { Clock } from './env.js';

/** From the cluster time `fromMs` on, the date is `aheadMs` later than that time. */
export type Period = readonly [fromMs: number, aheadMs: number];

/** A smaller difference between two clocks is not worth a correction. */
export const DATE_ERROR_MS = 500;
/** Older periods are forgotten, and their times then get the offset of the oldest one that is left. */
const PERIODS_MAX = 64;

/**
 * Converts between cluster time and dates. Both are milliseconds since 1970.
 *
 * The broker stores and compares only cluster time (common-time.ts), which ignores steps of the wall clock so that nothing
 * expires early. It differs from the date for good once a clock has been corrected, or once machines without a battery
 * clock have been off. Every time that leaves the broker is therefore converted to a date, and every date that enters it
 * is converted back or compared with the present date.
 *
 * An instance never changes.
 */
export class Dates {
  /** The periods in their order. The first one also covers all earlier times. */
  readonly periods: readonly Period[];

  constructor(periods: readonly Period[] = []) {
    this.periods = periods.length === 0 ? [[0, 0]] : periods;
  }

  /** Reads the JSON of `periods`. Returns undefined if it is not valid. */
  static from(json: unknown): Dates | undefined {
    const isPeriod = (one: unknown) =>
      Array.isArray(one) && one.length === 2 && one.every(Number.isSafeInteger);
    return Array.isArray(json) && json.every(isPeriod) ? new Dates(json) : undefined;
  }

  /** The offset of the last period. */
  get aheadMs(): number {
    return this.periods.at(-1)![1];
  }

  dateOf(timeMs: number): number {
    const { periods } = this;
    let at = periods.length - 1;
    while (at > 0 && timeMs < periods[at]![0]) at--;
    return Math.max(0, timeMs + periods[at]![1]);
  }

  /** Returns the earliest cluster time whose date is at least `dateMs`. */
  timeOf(dateMs: number): number {
    const { periods } = this;
    const at = periods.findIndex(
      ([, aheadMs], index) => dateMs - aheadMs < (periods[index + 1]?.[0] ?? Infinity),
    );
    const [fromMs, aheadMs] = periods.at(at)!;
    return Math.max(at === 0 ? 0 : fromMs, dateMs - aheadMs);
  }

  /** Returns these dates with another offset for all times from `fromMs` on. */
  changedFrom(fromMs: number, aheadMs: number): Dates {
    const earlier = this.periods.filter(period => period[0] < fromMs);
    if (earlier.at(-1)?.[1] === aheadMs) return new Dates(earlier);
    return new Dates([...earlier, [fromMs, aheadMs] as const].slice(-PERIODS_MAX));
  }

  /**
   * Returns a copy of plain data in which each cluster time is replaced by its date. Those are the numbers whose fields
   * are named `atMs` or end with `AtMs`.
   */
  within<Data>(data: Data): Data {
    if (typeof data !== 'object' || data === null) return data;
    if (Array.isArray(data)) return data.map(item => this.within(item)) as Data;
    const fields = Object.entries(data).map(([name, value]) => {
      const isTime = typeof value === 'number' && (name === 'atMs' || name.endsWith('AtMs'));
      return [name, isTime ? this.dateOf(value) : this.within(value)];
    });
    return Object.fromEntries(fields) as Data;
  }
}

/** The moment at which a condition began. Its date follows later steps of the wall clock, so that its age stays true. */
export class Onset {
  private readonly clock: Clock;
  private readonly wallMs: number;
  private readonly monotonicMs: number;

  constructor(clock: Clock) {
    this.clock = clock;
    this.wallMs = clock.wallMs();
    this.monotonicMs = clock.monotonicMs();
  }

  get dateMs(): number {
    const correctedMs = Math.round(this.clock.wallMs() - (this.clock.monotonicMs() - this.monotonicMs));
    return Math.abs(correctedMs - this.wallMs) < DATE_ERROR_MS ? this.wallMs : correctedMs;
  }
}
