/**
 * The times by which a cluster detects failures and reacts to them. They depend on each other, so they stand in one place
 * and only ever change together; `test/unit/common/base/timings.test.ts` checks the ratios on which safety rests.
 *
 * Tests with real nodes shorten all of them with `SHOALMQ_TIME_SCALE`. Times that tolerate a slow or stalled thread (the
 * leases of routes/interest.ts, the barriers of kv/propose, the wait before a bootstrap) and those of TCP are not here,
 * because tests do not make a machine faster.
 */
import { TIME_SCALE } from './io/time-scale.js';

/** The values for production, in milliseconds. */
const UNSCALED = {
  // Membership (SWIM).
  probeIntervalMs: 1_000,
  probeTimeoutMs: 500,
  gossipIntervalMs: 200,
  healIntervalMs: 1_000,
  seedRetryMs: 1_000,
  /** An agent keeps a missing entry for this long, so that a live owner has time to write it again. */
  registryHoldMs: 10_000,

  // Raft. `RaftTiming` in kv/raft/settings.ts explains each value.
  raftTickMs: 100,
  raftHeartbeatMs: 250,
  electionTimeoutMinMs: 1_000,
  electionTimeoutMaxMs: 1_600,
  quiesceAfterMs: 3_000,

  // Balancing.
  /** A balancer waits this long after a command, until the other stores have heard of its effect. */
  balancerPauseMs: 400,

  // Requests during a failure.
  /** A request is refused after it has waited this long for a majority, a range or a store. */
  refuseAfterMs: 10_000,
  /** A lookup of retained messages waits this long for its range before the caller has to ask again. */
  retainedLookupMs: 3_000,
  /** A CONNECT waits this long for other nodes to release its client id. */
  claimWaitMs: 1_000,

  // Wills.
  /**
   * After a node has died, its clients have this long to reconnect before their wills are published. In the same time new
   * registrars hear of all connections, and a node that was cut off sees the other nodes again.
   */
  reconnectGraceMs: 3_000,
  /** A new leader publishes no wills for this long, because its predecessor may still be publishing them. */
  newLeaderPauseMs: 1_500,

  // Shared groups.
  /** An absent member gives up its group's messages when another member has been connected for this long meanwhile. */
  memberAwayMs: 10_000,
  /** The same for the messages and the publishers of a member of an ordered group. It outlasts the restart of a pool. */
  orderedMemberAwayMs: 120_000,

  // Outside servers.
  /** A node judges its servers of logins, rights, keys and events this often. */
  serverRoundMs: 5_000,

  // Maintenance.
  /** A drain is complete when the node has had few enough clients for this long. */
  drainSettleMs: 5_000,
};

export type Timings = Readonly<typeof UNSCALED>;

/** Returns all timings multiplied by `scale`, in whole milliseconds. */
export function timingsAt(scale: number): Timings {
  const scaled = Object.entries(UNSCALED).map(([name, ms]) => [name, Math.round(ms * scale)]);
  return Object.fromEntries(scaled) as Timings;
}

export const TIMINGS: Timings = timingsAt(TIME_SCALE);
