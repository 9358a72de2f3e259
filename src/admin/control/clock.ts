import type { TimeSample, TimeStep } from '../../common/base/common-time.js';
import type { Dates } from '../../common/base/dates.js';

/** An offset of at least this size between the date and cluster time is reported to the operator. */
export const LARGE_OFFSET_MS = 60_000;

/** Cluster time and its dates, as a feature sees them (node/process/persistent-clock.ts). */
export interface NodeClock {
  readonly dates: Dates;
  /** The cluster time at which the dates last changed by `LARGE_OFFSET_MS` or more, if they ever have. */
  readonly correctedAtMs: number | undefined;
  /** The latest steps by which this node has caught up with its cluster, the oldest first. */
  readonly steps: readonly TimeStep[];
  /** The cluster time at which the node was last known to run before this process, or 0. */
  readonly previousRunAtMs: number;
  nowMs(): number;
  tell(): TimeSample;
  hear(told: TimeSample): void;
}
