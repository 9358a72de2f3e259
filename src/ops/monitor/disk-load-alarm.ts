import type { Alarm } from './reports.js';

const WINDOW_MS = 15_000;
const SATURATED_SHARE = 0.5;

/** Decides whether the disk is the limit of a node, by the times that its stores count (node/threads/metered-engine.ts). */
export class DiskLoad {
  /** The oldest sample is the last one before the window. */
  private readonly samples: { readonly atMs: number; readonly seconds: readonly number[] }[] = [];

  /** `seconds` is the time for which the disk has limited each thread since its start. */
  update(seconds: readonly number[], atMs: number): Pick<Alarm, 'what' | 'remedy'> | undefined {
    const { samples } = this;
    samples.push({ atMs, seconds });
    while (samples.length > 1 && samples[1]!.atMs <= atMs - WINDOW_MS) samples.shift();
    const oldest = samples[0]!;
    const waitedMs = 1000 * Math.max(0, ...seconds.map((now, at) => now - (oldest.seconds[at] ?? now)));
    const share = Math.min(1, waitedMs / Math.max(WINDOW_MS, atMs - oldest.atMs));
    if (share < SATURATED_SHARE) return undefined;
    return {
      what: `The disk is the limit: a store waits for it ${Math.round(100 * share)} % of the time, which slows down publishers and persistent clients.`,
      remedy:
        'Give the volume more IOPS or throughput (docs/sizing.md), move other programs off it, or retain and queue fewer messages.',
    };
  }
}
