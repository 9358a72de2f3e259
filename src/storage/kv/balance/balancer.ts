import type { Boundary } from '../kv.js';
import type { ReplicaId } from '../raft/configuration.js';
import type { ClusterView } from './cluster-view.js';
import type { Rules } from './rules.js';

/**
 * The balancers keep ranges where they should be. Each one is a pure function from a store's view of the cluster to at
 * most one command for that store. `BalancerLoop` polls them in order and keeps one command in flight at a time.
 *
 * | balancer | task |
 * | --- | --- |
 * | bootstrap.ts | creates the first range of a service that has none anywhere |
 * | dead-replica.ts | removes a member whose store is up but does not hold the replica |
 * | replica-count.ts | keeps voters and learners at the configured numbers, and replaces those on lost stores |
 * | leader-spread.ts | evens out the number of ranges that stores lead, and moves leaders off draining stores |
 * | placement.ts | moves a replica of another service from the store with the highest cost to the one with the lowest |
 * | spread.ts | moves and splits ranges of sessions until no store has much more than its share (shares.ts) |
 * | split.ts | splits a range that is too large, too busy or too slow, or has too large a fan-out |
 * | merge.ts | merges cold neighbours, after moving them to the same stores and the same leader |
 * | upgrade.ts | raises a range's storage format once all nodes support the next one |
 * | migrate/conversion.ts | converts the ranges of older storage formats, also on a node without a cluster |
 * | redundant.ts | retires obsolete replicas, and discards empty ranges of a duplicate bootstrap |
 *
 * store-statuses.ts builds the view from the statuses that stores publish (own-status.ts, status-codec.ts) and the
 * operators' overrides (rules-entry.ts). store-manager.ts executes commands for one store. order-codec.ts and orders.ts
 * handle an operator's orders, and holes.ts and recovery-orders.ts find and replace lost ranges. departure.ts predicts
 * the effect of draining a node, and arrival.ts tells when a node that has started has taken its place.
 * failure-domains.ts keeps the replicas of a range on different nodes and zones. slowness.ts and broken-links.ts find
 * the stores that should lead no range.
 *
 * ## Which store decides
 *
 * A store issues commands only for ranges that it leads, or about replicas that it holds. Two stores can therefore act
 * on the same range only around a change of leader, and then the range's log decides: every command names the epoch or
 * the `membersAt` that it was based on, and is refused if that has changed.
 *
 * ## Newer data is never deleted
 *
 * BifroMQ keeps the range with the oldest epoch and removes younger ones that overlap it, so a node that returns with
 * old data can win over later writes. Here age decides nothing. A replica's data is deleted only in these cases:
 * - A log says so. Either the range's leader confirms a committed configuration without the replica, whose id is never
 *   reused, or the log of another range records that it absorbed this one.
 * - The replica is a restored copy from the time when it was the only voter, and the range has a leader elsewhere.
 * - Another range was recovered or recreated over its keys, by an operator's command or after the restore of a majority.
 * - The range is empty, and a range of another key-space id overlaps it. If both are empty, the one with
 *   the lower key-space id stays.
 *
 * Two overlapping key spaces that both hold data are both kept. The doctor and the metrics report this, and only an
 * operator can resolve it.
 */
export interface Balancer {
  readonly name: string;
  decide(input: BalancerInput): Decision;
}

/** Everything that a balancer may base its decision on. Equal inputs give equal decisions. */
export interface BalancerInput {
  /** The id of the store that runs the balancer. */
  readonly self: number;
  readonly view: ClusterView;
  readonly rules: Rules;
  readonly nowMs: number;
  /** The boundaries of all services, which ranges must cover. */
  readonly services: readonly Boundary[];
  /** False while a node, with a store or without, may run a release that is too old. */
  readonly areHostsCurrent: boolean;
  /** True until the store has seen a status from another node. Until then, an unknown store may well be running. */
  readonly isIsolated: boolean;
  /** A random number in [0, 1), fixed for this store and process, that staggers the delays of different stores. */
  readonly jitter: number;
}

export type Decision = Command | Later | NoAction;

/** The balancer has nothing to do before `atMs`, unless the view changes. */
export interface Later {
  readonly kind: 'later';
  readonly atMs: number;
}

export interface NoAction {
  readonly kind: 'content';
}

export const NO_ACTION: NoAction = { kind: 'content' };

export type Command = Bootstrap | Change | Transfer | Split | Merge | Retire | Discard | Raise;

/** Creates the first range for each boundary, with this store as its only voter. */
export interface Bootstrap {
  readonly kind: 'bootstrap';
  readonly boundaries: readonly Boundary[];
}

/** Sets the range's voters and learners to exactly these stores. */
export interface Change {
  readonly kind: 'change';
  readonly range: number;
  /** The command is refused if the members have changed since this index. */
  readonly membersAt: number;
  readonly voters: readonly number[];
  readonly learners: readonly number[];
}

export interface Transfer {
  readonly kind: 'transfer';
  readonly range: number;
  readonly term: number;
  /** The store of the new leader, which must hold a voter. */
  readonly to: number;
}

export interface Split {
  readonly kind: 'split';
  readonly range: number;
  readonly epoch: number;
  /** The first key of the upper half. */
  readonly key: Uint8Array;
}

/**
 * Merges `upper` into `range`, which ends where `upper` starts. This store leads both, and they have the same stores.
 */
export interface Merge {
  readonly kind: 'merge';
  readonly range: number;
  readonly epoch: number;
  readonly upper: number;
  readonly upperEpoch: number;
}

/** Removes this store's replica, once another store has confirmed that it is no longer a member. */
export interface Retire {
  readonly kind: 'retire';
  readonly range: number;
  readonly replica: ReplicaId;
}

/** Deletes a range that was never written to. The command is refused if a write is applied first. */
export interface Discard {
  readonly kind: 'discard';
  readonly range: number;
  readonly keySpaceId: number;
}

/** Raises a range's storage format to one that all its current and possible stores support. */
export interface Raise {
  readonly kind: 'raise';
  readonly range: number;
  readonly version: number;
}

/** Returns whichever of two decisions asks for the earlier recheck. */
export function sooner(one: Decision, other: Later): Later {
  return one.kind === 'later' && one.atMs < other.atMs ? one : other;
}
