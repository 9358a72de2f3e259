import type { Env } from '../../../common/base/env.js';
import { TIMINGS } from '../../../common/base/timings.js';
import type { SnapshotEngine } from '../engine/engine.js';
import type { StoreParts } from '../kv.js';
import type { RaftLimits, RaftTiming } from '../raft/settings.js';
import type { Descriptor } from './descriptor.js';
import type { PartsSender, StoreSender } from './frames.js';
import { LOG_LIMITS } from './log.js';
import type { RangeSink, ReplicaLimits } from './replica.js';
import type { CoprocessorFactory } from './replica-table.js';
import type { SnapshotLimits } from './snapshot.js';
import type { TimeMark } from './time-mark.js';

export interface RaftStoreOptions extends StoreParts {
  readonly engine: SnapshotEngine;
  readonly env: Env;
  /** Returns the cluster's time, which a recovery records. The default is the machine's clock. */
  readonly nowMs?: () => number;
  /** Keeps the cluster's time from going back across a crash. */
  readonly timeMark?: TimeMark | undefined;
  readonly sink: RangeSink;
  readonly coprocessors: CoprocessorFactory;
  /** Returns true if the sink also gets the outputs of a range's entries from other stores' proposal queues. */
  readonly reportsOutputsOf?: (range: Descriptor) => boolean;
  /** Sends a frame to another store; see `RaftStore.step`. */
  readonly send: StoreSender;
  readonly sendParts?: PartsSender | undefined;
  /** The length of the pauses of `RaftStore.pacer`, which the owner must then drive. The default is 0, for none. */
  readonly commitDelayMs?: number;
  readonly timing?: Partial<RaftTiming>;
  readonly raftLimits?: Partial<RaftLimits>;
  readonly limits?: Partial<ReplicaLimits>;
  readonly snapshots?: Partial<SnapshotLimits>;
}

export const REPLICA_LIMITS: ReplicaLimits = {
  ...LOG_LIMITS,
  logBytesMax: 8 * 1024 * 1024, // @tiny 8192 65536
  logBehindBytesMax: 256 * 1024 * 1024,
  absentMsMax: 3_600_000,
  lagBytesMin: 16 * 1024 * 1024,
  trimRecordsMax: 64, // @tiny 2 8
  proposalTimeoutMs: TIMINGS.refuseAfterMs,
};

/** After a transaction has run out of space, the store waits this long before it tries the next one. */
export const FULL_PAUSE_MS = 1000;
