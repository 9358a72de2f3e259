import { TIMINGS } from '../../../common/base/timings.js';

/**
 * Raft's timing. Leases require all replicas of a group to agree on it, except `tickMs`, `heartbeatMs` and
 * `quiesceAfterMs`.
 */
export interface RaftTiming {
  /** About how often {@link Raft.tick} is called. */
  readonly tickMs: number;
  readonly heartbeatMs: number;
  /** For this long after hearing the leader, a replica neither campaigns nor votes for another. */
  readonly electionTimeoutMinMs: number;
  /**
   * The exclusive upper bound of the election time-out. A leader that has not heard a quorum for this long steps down.
   */
  readonly electionTimeoutMaxMs: number;
  /**
   * The fraction by which any clock may run fast or slow. If it is undefined, leases are off and every read asks a
   * quorum.
   */
  readonly clockDriftMax: number | undefined;
  /** A group goes quiescent after being idle for this long. With 0 it never does. */
  readonly quiesceAfterMs: number;
}

export interface RaftLimits {
  /** The maximum size of the entries in one append. A single entry may be larger. */
  readonly appendBytesMax: number;
  /** The maximum number of unacknowledged appends per follower. */
  readonly windowMessagesMax: number;
  readonly windowBytesMax: number;
  /**
   * One `Ready` sends a follower about this many bytes at most, and the rest follows in the next. A follower that
   * catches up after a snapshot is served from the disk, and reading two windows at once stalled a leader for 151 ms.
   */
  readonly burstBytesMax: number;
  /** The maximum size of the uncommitted entries. A single entry may exceed it. */
  readonly uncommittedBytesMax: number;
  readonly uncommittedCountMax: number;
  /** The maximum size of the entries in `Ready.committed`. */
  readonly applyBytesMax: number;
  /** The maximum number of pending reads. */
  readonly readsMax: number;
  /** The maximum size of the entries that are cached for lagging followers. */
  readonly cacheBytesMax: number;
}

/**
 * By default a follower notices a leader's death after 1.0 to 1.6 s without a heartbeat, of which up to 0.25 s had
 * already passed. No election can succeed sooner than the minimum time-out, however the death becomes known, because
 * the leader's lease relies on that. Three heartbeats in a row may be late or lost, so a leader that pauses for a few
 * hundred milliseconds stays leader. If a follower pauses for longer, pre-vote keeps it from raising the term.
 */
export const RAFT_TIMING: RaftTiming = {
  tickMs: TIMINGS.raftTickMs,
  heartbeatMs: TIMINGS.raftHeartbeatMs,
  electionTimeoutMinMs: TIMINGS.electionTimeoutMinMs,
  electionTimeoutMaxMs: TIMINGS.electionTimeoutMaxMs,
  clockDriftMax: 0.05,
  quiesceAfterMs: TIMINGS.quiesceAfterMs,
};

export const RAFT_LIMITS: RaftLimits = {
  appendBytesMax: 256 * 1024, // @tiny 256 4096
  windowMessagesMax: 64, // @tiny 2 4
  windowBytesMax: 4 * 1024 * 1024, // @tiny 4096 16384
  burstBytesMax: 1024 * 1024, // @tiny 1024 8192
  uncommittedBytesMax: 16 * 1024 * 1024,
  uncommittedCountMax: 4_096,
  applyBytesMax: 4 * 1024 * 1024, // @tiny 256 4096
  readsMax: 4_096,
  cacheBytesMax: 4 * 1024 * 1024, // @tiny 256 8192
};

/** All limits count an entry as its data plus this estimate for its other fields. */
export const ENTRY_OVERHEAD_BYTES = 32;

/**
 * Returns the length of a lease on the leader's clock. It ends before a voter's minimum election time-out, even if the
 * leader's clock is slow and the voter's is fast.
 */
export function leaseMs({ electionTimeoutMinMs, clockDriftMax }: RaftTiming): number {
  if (clockDriftMax === undefined) return 0;
  return Math.floor((electionTimeoutMinMs * (1 - clockDriftMax)) / (1 + clockDriftMax));
}
