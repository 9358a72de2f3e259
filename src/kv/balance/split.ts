import { type Balancer, NO_ACTION, type Decision, sooner } from './balancer.js';
import { statusOf, LOAD_WINDOW_MS, ledBy, type RangeLoad, type ReplicaStatus } from './cluster-view.js';
import type { Rules } from './rules.js';

/**
 * Divides the range that is the furthest above one of its limits, at the key that its coprocessor names. On machines of
 * any size: the number of ranges is bounded by cores, but a single core may have several.
 */
export const split: Balancer = {
  name: 'split',
  decide({ self, picture, rules, nowMs }): Decision {
    const account = statusOf(picture, self);
    if (account === undefined) return NO_ACTION;
    const leads = account.replicas.filter(replica => replica.leads).length;
    if (leads >= account.cores * rules.rangesPerCoreMax) return NO_ACTION;
    let decision: Decision = NO_ACTION;
    let worst: ReplicaStatus | undefined;
    let worstExcess = 1;
    for (const replica of ledBy(picture, self)) {
      const excess = excessOf(replica.load, rules);
      if (excess <= worstExcess || !isInside(replica)) continue;
      // Its figures are means over a window that must lie behind its last split or merge.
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

/** Microseconds of queries a second: a tenth of a core. */
const QUERY_MICROS_MIN = 100_000;

function excessOf(load: RangeLoad, rules: Rules): number {
  return Math.max(
    load.bytes / rules.splitBytes,
    load.writesPerSecond / rules.splitWritesPerSecond,
    // Few slow queries are no load, and they are slow wherever others have the processor.
    load.queriesPerSecond * load.queryMicros >= QUERY_MICROS_MIN ? load.queryMicros / rules.splitQueryMicros : 0,
    load.fanOut / rules.splitFanOut,
  );
}

function isInside({ load: { splitKey }, boundary }: ReplicaStatus): boolean {
  return Buffer.compare(boundary.start, splitKey) < 0 && Buffer.compare(splitKey, boundary.end) < 0;
}
