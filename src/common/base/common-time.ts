/** A sample of cluster time that one node sends to another. Both fields are milliseconds since 1970 in that time. */
export interface TimeSample {
  /**
   * When some process started this timeline. Nodes that adopt it keep the value, so it identifies the timeline and
   * gives its age.
   */
  readonly sinceMs: number;
  readonly nowMs: number;
}

/** A node has found that its time, which was `fromMs`, lagged behind the cluster's by `stepMs`. */
export interface TimeStep {
  readonly fromMs: number;
  readonly stepMs: number;
}

/** Returns by how much a node's time turned out to be behind after the node had read it as `timeMs`. */
export function lagAt(timeMs: number, steps: readonly TimeStep[]): number {
  return steps.reduce((sum, { fromMs, stepMs }) => (timeMs <= fromMs ? sum + stepMs : sum), 0);
}

/**
 * The largest accepted time, after the year 10,000. Intervals are added to stored times, and the sums must stay exact.
 */
export const TIME_MAX_MS = 2 ** 48;

/**
 * Cluster time, by which sessions, wills and messages expire. One node records a time and another finds it due, so it
 * must be the same on all nodes and advance steadily, whatever their wall clocks show. Each process starts a timeline
 * from its own clock and adopts any timeline that has run for longer. So a node that joins or restarts follows the
 * running nodes, and a cluster keeps its time as long as any node is up.
 *
 * - A received sample is stale by the network delay. If the older timeline always won, two nodes that started together
 *   would each consider their own older, forever. So age decides only when one timeline is twice as old, which cannot
 *   last; otherwise the smaller `sinceMs` wins.
 * - Nodes on the same timeline follow the one that is furthest ahead. A delay cannot push the time forward, and it
 *   never goes back.
 * - A node adopts no time that lies before what its stores have recorded. It joins the timeline at that later time, and
 *   the others then follow it. After a power cut, a node with older data may have started the timeline.
 */
export class CommonTime {
  private readonly elapsedMs: () => number;
  private readonly zeroMs: Float64Array;
  private sinceMs: number;

  /**
   * `zeroMs[0]` is the cluster time at which `elapsedMs` was 0. This class writes it, and other threads may read it.
   */
  constructor(elapsedMs: () => number, zeroMs: Float64Array) {
    this.elapsedMs = elapsedMs;
    this.zeroMs = zeroMs;
    this.sinceMs = this.nowMs();
  }

  nowMs(): number {
    return Math.floor(this.zeroMs[0]! + this.elapsedMs());
  }

  tell(): TimeSample {
    return { sinceMs: this.sinceMs, nowMs: this.nowMs() };
  }

  /**
   * Adopts a received sample if it prevails, but no time before `floorMs`. Returns the step of the local time in
   * milliseconds, which may be negative.
   */
  hear(sample: TimeSample, floorMs = 0): number {
    const own = this.tell();
    if (!prevails(sample, own)) return 0;
    this.sinceMs = sample.sinceMs;
    const nowMs = Math.max(sample.nowMs, floorMs);
    this.zeroMs[0] = nowMs - this.elapsedMs();
    return nowMs - own.nowMs;
  }
}

function prevails(one: TimeSample, other: TimeSample): boolean {
  if (one.sinceMs === other.sinceMs) return one.nowMs > other.nowMs;
  const ageMs = one.nowMs - one.sinceMs;
  const otherAgeMs = other.nowMs - other.sinceMs;
  return one.sinceMs < other.sinceMs ? 2 * ageMs >= otherAgeMs : ageMs > 2 * otherAgeMs;
}
