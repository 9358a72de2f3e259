import { type Balancer, type Decision, NO_ACTION, sooner } from './balancer.js';
import { LOAD_WINDOW_MS, ledBy, type RangeLoad, type ReplicaStatus, statusOf } from './cluster-view.js';
import type { Rules } from './rules.js';

/**
 * Splits the range that exceeds one of its limits the most, at the key that its coprocessor suggests. The number of
 * ranges is bounded per core, but even a single core may have several.
 */
export const split: Balancer = {
  name: 'split',
  decide({ self, view, rules, nowMs }): Decision {
    const status = statusOf(view, self);
    if (status === undefined) return NO_ACTION;
    const leads = status.replicas.filter(replica => replica.leads).length;
    if (leads >= status.cores * rules.rangesPerCoreMax) return NO_ACTION;
    let decision: Decision = NO_ACTION;
    let worst: ReplicaStatus | undefined;
    let worstExcess = 1;
    for (const replica of ledBy(view, self)) {
      const excess = excessOf(replica.load, rules);
      if (excess <= worstExcess || !isInside(replica)) continue;
      // The load is averaged over a window, which must lie entirely after the last split or merge.
      const atMs = replica.load.epochSinceMs + LOAD_WINDOW_MS;
      if (nowMs < atMs) {
        decision = sooner(decision, { kind: 'later', atMs });
        continue;
      }
      worst = replica;
      worstExcess = excess;
    }
    if (worst === undefined) return decision;
    return { kind: 'split', range: worst.range, epoch: worst.epoch, key: worst.load.splitKey };
  },
};

/** Slow queries count only if they take this many microseconds per second in total, a tenth of a core. */
const QUERY_MICROS_MIN = 100_000;

function excessOf(load: RangeLoad, rules: Rules): number {
  return Math.max(
    load.bytes / rules.splitBytes,
    load.writesPerSecond / rules.splitWritesPerSecond,
    // A few slow queries are no load, and may be slow only because other work had the processor.
    load.queriesPerSecond * load.queryMicros >= QUERY_MICROS_MIN
      ? load.queryMicros / rules.splitQueryMicros
      : 0,
    load.fanOut / rules.splitFanOut,
  );
}

function isInside({ load: { splitKey }, boundary }: ReplicaStatus): boolean {
  return Buffer.compare(boundary.start, splitKey) < 0 && Buffer.compare(splitKey, boundary.end) < 0;
}
