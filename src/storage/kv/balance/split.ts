import { SERVICE } from '../keys.js';
import {
  type Balancer,
  type BalancerInput,
  type Decision,
  NO_ACTION,
  type Split,
  sooner,
} from './balancer.js';
import {
  isBeingCopied,
  LOAD_WINDOW_MS,
  ledBy,
  type RangeLoad,
  type ReplicaStatus,
  type StoreStatus,
  serviceOf,
  statusOf,
} from './cluster-view.js';
import type { Rules } from './rules.js';
import { sharesOf } from './shares.js';
import { afterSurgeMs } from './surge.js';

/** spread.ts splits no range that has less than this fraction of a store's fair share. */
export const SPREAD_SHARE_MIN = 0.5;

/**
 * Splits the range that exceeds one of its limits the most, at the key that its coprocessor suggests. The number of
 * ranges is bounded per core, but even a single core may have several.
 */
export const split: Balancer = {
  name: 'split',
  decide(input): Decision {
    const { self, view, rules, nowMs } = input;
    let decision: Decision = NO_ACTION;
    let worst: ReplicaStatus | undefined;
    let worstExcess = 1;
    for (const replica of ledBy(view, self)) {
      const excess = excessOf(input, replica);
      if (excess <= worstExcess || !canSplit(rules, statusOf(view, self)!, replica)) continue;
      if (isBeingCopied(view, replica)) continue;
      // The load is averaged over a window, which must lie entirely after the last split or merge.
      const measuredMs = replica.load.epochSinceMs + LOAD_WINDOW_MS;
      const atMs =
        replica.load.bytes > rules.splitBytes ? measuredMs : Math.max(measuredMs, afterSurgeMs(replica));
      if (nowMs < atMs) {
        decision = sooner(decision, { kind: 'later', atMs });
        continue;
      }
      worst = replica;
      worstExcess = excess;
    }
    return worst === undefined ? decision : splitOf(worst);
  },
};

export function splitOf({ range, epoch, load }: ReplicaStatus): Split {
  return { kind: 'split', range, epoch, key: load.splitKey };
}

/** Returns whether a range has a key to split at, and its leader may lead another range. */
export function canSplit(rules: Rules, leader: StoreStatus, { load, boundary }: ReplicaStatus): boolean {
  return (
    Buffer.compare(boundary.start, load.splitKey) < 0 &&
    Buffer.compare(load.splitKey, boundary.end) < 0 &&
    leader.replicas.filter(({ leads }) => leads).length < leader.cores * rules.rangesPerCoreMax
  );
}

/** Returns whether all stores of a range apply its commands however it is split, so that its load is no reason to. */
export function isLoadFixed(input: BalancerInput, replica: ReplicaStatus): boolean {
  const service = serviceOf(replica);
  return service === SERVICE.RETAINED || (service === SERVICE.SESSIONS && !sharesOf(input).canSpread);
}

/** Returns the size of a range of sessions, as a multiple of its limit. */
export function sessionSize({ sessions, bytes }: RangeLoad, rules: Rules): number {
  return Math.max(sessions / rules.splitSessions, bytes / rules.splitSessionBytes);
}

/** Returns the work of a range of sessions, as a multiple of its limit. */
export function sessionWork({ applyMicros, writesPerSecond }: RangeLoad, rules: Rules): number {
  return Math.max(applyMicros / 1e6 / rules.splitApplyShare, writesPerSecond / rules.splitWritesPerSecond);
}

/** Slow queries count only if they take this many microseconds per second in total, a tenth of a core. */
const QUERY_MICROS_MIN = 100_000;

function excessOf(input: BalancerInput, replica: ReplicaStatus): number {
  const { rules } = input;
  const { load } = replica;
  return Math.max(
    load.bytes / rules.splitBytes,
    load.fanOut / rules.splitFanOut,
    // A few slow queries are no load, and may be slow only because other work had the processor.
    load.queriesPerSecond * load.queryMicros >= QUERY_MICROS_MIN
      ? load.queryMicros / rules.splitQueryMicros
      : 0,
    isLoadFixed(input, replica) ? 0 : movableExcessOf(input, replica),
  );
}

function movableExcessOf(input: BalancerInput, replica: ReplicaStatus): number {
  const { rules } = input;
  const { load } = replica;
  if (serviceOf(replica) !== SERVICE.SESSIONS) return load.writesPerSecond / rules.splitWritesPerSecond;
  // Further ranges would relieve no store, however busy or starved it is, and would make all batches smaller.
  const { ranges, evenCount } = sharesOf(input);
  const busy = ranges.filter(other => sessionWork(other.replica.load, rules) >= 1 / 2).length;
  return Math.max(sessionSize(load, rules), busy < evenCount ? sessionWork(load, rules) : 0);
}
