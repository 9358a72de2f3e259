import type { Row } from './table.js';

/** Rates cover about the last half minute if readings are frequent, and otherwise the time since the last one. */
export const WINDOW_MS_MIN = 1_000;
export const WINDOW_MS_MAX = 30_000;
const SAMPLE_EACH_MS = 10_000;

export interface Trend {
  readonly windowMs: number;
  readonly inPerSecond: number;
  /** The messages that were acknowledged or dropped. */
  readonly outPerSecond: number;
}

interface Sample {
  readonly atMs: number;
  readonly messages: number;
  readonly received: Row['received'];
}

/** Keeps a few earlier samples of each row, and derives its rates from them. */
export class Trends {
  private samples = new Map<string, readonly Sample[]>();

  /** Returns the trend of each row, or undefined if it is too new. Rows that are missing are forgotten. */
  add(rows: readonly Row[], atMs: number): (Trend | undefined)[] {
    const before = this.samples;
    this.samples = new Map();
    return rows.map(row => {
      const now = { atMs, messages: row.waiting.messages, received: row.received };
      const earlier = before.get(row.key) ?? [];
      const last = earlier.at(-1);
      const recent = earlier.filter(one => atMs - one.atMs <= WINDOW_MS_MAX);
      const isDue = last === undefined || atMs - last.atMs >= SAMPLE_EACH_MS;
      this.samples.set(row.key, isDue ? [...recent, now] : recent);
      const base = recent[0] ?? last;
      return base === undefined || atMs - base.atMs < WINDOW_MS_MIN ? undefined : trendOf(base, now);
    });
  }

  clear(): void {
    this.samples.clear();
  }
}

function trendOf(before: Sample, now: Sample): Trend {
  const counters = new Map(before.received);
  let arrived = 0;
  for (const [thread, count] of now.received) {
    // A thread counts from 0 again after a restart or a long pause.
    const earlier = counters.get(thread) ?? 0;
    arrived += count < earlier ? count : count - earlier;
  }
  const growth = now.messages - before.messages;
  arrived = Math.max(arrived, growth);
  const windowMs = now.atMs - before.atMs;
  const perSecond = (count: number) => (count * 1_000) / windowMs;
  return { windowMs, inPerSecond: perSecond(arrived), outPerSecond: perSecond(arrived - growth) };
}
