import type { Statistics } from './reports.js';

const RATES = [
  'messagesReceivedRate',
  'messagesSentRate',
  'messagesDroppedRate',
  'bytesReceivedRate',
  'bytesSentRate',
] as const;

/** The history's file has the figures in this order, so a new one goes last. */
export const STATISTIC_NAMES = [
  'connections',
  'subscriptions',
  ...RATES,
] as const satisfies (keyof Statistics)[];

/** The present rates are the means of this many samples. */
const SAMPLES_KEPT = 3;

/** Returns an object with one value for each figure. */
export function eachStatistic<T>(
  read: (name: keyof Statistics, index: number) => T,
): Record<keyof Statistics, T> {
  const entries = STATISTIC_NAMES.map((name, index) => [name, read(name, index)]);
  return Object.fromEntries(entries);
}

/** Rounds a figure to two decimals, which keeps reports short. */
export function rounded(value: number): number {
  return Math.round(value * 100) / 100;
}

/** Turns readings of a node's counters into rates. In a reading, the field of a rate holds the total since the start. */
export class Meter {
  private last: Statistics = eachStatistic(() => 0);
  private lastMs: number;
  private recent: readonly Statistics[] = [];

  /** All times must come from a monotonic clock. */
  constructor(nowMs: number) {
    this.lastMs = nowMs;
  }

  /** Returns the figures for the time since the previous reading. */
  sample(reading: Statistics, nowMs: number): Statistics {
    const seconds = Math.max(1, nowMs - this.lastMs) / 1_000;
    const statistics = { ...reading };
    // A total falls when a thread restarts and counts from 0 again.
    for (const name of RATES) statistics[name] = Math.max(0, reading[name] - this.last[name]) / seconds;
    this.last = reading;
    this.lastMs = nowMs;
    this.recent = [...this.recent, statistics].slice(-SAMPLES_KEPT);
    return statistics;
  }

  /** Returns the amounts of `reading` with the rates of the latest samples. */
  present(reading: Statistics): Statistics {
    const { recent } = this;
    const statistics = { ...reading };
    for (const name of RATES)
      statistics[name] = rounded(recent.reduce((sum, sample) => sum + sample[name] / recent.length, 0));
    return statistics;
  }
}
