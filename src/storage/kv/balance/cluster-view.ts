import { compareKeys, latin1, SERVICE } from '../keys.js';
import type { Boundary } from '../kv.js';
import type { ReplicaId } from '../raft/configuration.js';
import type { Lag } from '../replicated/lag.js';
import { RECOVERY_STEP } from '../replicated/transitions.js';

/** One store's view of all stores, built from the statuses that they publish in the overlay's shared map. */
export interface ClusterView {
  /** The stores, sorted by id. */
  readonly stores: readonly StoreStatus[];
}

/** The status that a store publishes, combined with the underlay's opinion of whether its host is up. */
export interface StoreStatus {
  /** The store's random id, which is kept with its data. */
  readonly store: number;
  /** True if the store runs and its node is in the underlay's view. Otherwise this status is the last one received. */
  readonly alive: boolean;
  /**
   * The time at which `alive` last changed, on the local monotonic clock. Brief returns are ignored
   * (store-statuses.ts).
   */
  readonly sinceMs: number;
  /** The same time, if brief returns count. */
  readonly changedMs?: number;
  /** True if the store is about to leave. It then takes no new replicas and avoids leadership. */
  readonly draining: boolean;
  /** True while the store's disk is too full for new messages. */
  readonly isFull: boolean;
  readonly stop?: StopStatus | undefined;
  readonly delays?: Delays | undefined;
  /** The disk space into which the store's backlogs may still grow, if it has measured that. */
  readonly capacityBytes?: number | undefined;
  /** The store's replicas that are behind, if there are any. */
  readonly lags?: readonly Lag[] | undefined;
  /** The nodes to which the store's link is or was recently broken (broken-links.ts). */
  readonly brokenLinks?: readonly number[] | undefined;
  readonly cores: number;
  /** The store's human-readable name, which is empty until the store's own entry has arrived. */
  readonly name: string;
  /** A number that is equal for the stores of one process. */
  readonly node: number;
  /** The `node.zone` of the store's node, or an empty string. */
  readonly zone: string;
  /** The services whose ranges the store accepts (SERVICE in keys.ts). */
  readonly services: readonly number[];
  /** The highest storage format that the store supports (RANGE_VERSION in replicated/records.ts). */
  readonly version: number;
  /** The store's replicas, sorted by range id. */
  readonly replicas: readonly ReplicaStatus[];
}

/** Says that a store's node stops in order, or has done so (contract/stop.ts). */
export interface StopStatus {
  readonly defersWills: boolean;
}

export const SLOW = { NONE: 0, DISK: 1, PROCESS: 2 } as const;

/** The usual delays of a store, in milliseconds and rounded to a power of two (slowness.ts). */
export interface Delays {
  readonly flushMs: number;
  readonly stallMs: number;
  /** The part that is much slower than at other stores, as one of {@link SLOW}. */
  readonly slow: number;
}

export function isSlow(status: StoreStatus | undefined): boolean {
  return (status?.delays?.slow ?? SLOW.NONE) !== SLOW.NONE;
}

export interface ReplicaStatus {
  readonly range: number;
  /** The range's epoch, which every split and merge raises. */
  readonly epoch: number;
  readonly boundary: Boundary;
  readonly replica: ReplicaId;
  readonly leads: boolean;
  readonly term: number;
  /** The range's members, as of this replica's last applied entry. */
  readonly members: readonly Member[];
  /** The index of the entry that last changed `members`. A higher index means newer members. */
  readonly membersAt: number;
  /** The range's storage format, which all its replicas support. */
  readonly version: number;
  /** Identifies the bootstrap that the range descends from. All ranges of a key space should have the same key-space id. */
  readonly keySpaceId: number;
  /** True if the range was never written to. */
  readonly isEmpty: boolean;
  /** True while a membership change or a merge is in progress. */
  readonly changing: boolean;
  /** True if the replica has not caught up with its leader since its store started or was restored. */
  readonly catchingUp: boolean;
  /** True if the replica is catching up after its store was put back to an older copy (raft/restore.ts). */
  readonly restored: boolean;
  readonly load: RangeLoad;
  /** The followers that do not respond, and since when. Only the leader's own store knows them. */
  readonly silent: readonly Silence[];
  /** The time at which the number of sessions last grew by a tenth. Only the replica's own store knows it. */
  readonly grewAtMs?: number;
  /** The beginning of the present surge of commands (surge.ts). Only the replica's own store knows it. */
  readonly surgeSinceMs?: number | undefined;
}

export const MEMBER = { VOTER: 0, LEARNER: 1 } as const;
export type MemberRole = (typeof MEMBER)[keyof typeof MEMBER];

export interface Member {
  readonly replica: ReplicaId;
  readonly store: number;
  readonly role: MemberRole;
}

export interface Silence {
  readonly replica: ReplicaId;
  readonly sinceMs: number;
}

/** A range's load, averaged over {@link LOAD_WINDOW_MS}. On a follower, the rates are zero. */
export interface RangeLoad {
  readonly bytes: number;
  /** The number of stored sessions. */
  readonly sessions: number;
  /** The commands that each replica applies in a second. */
  readonly writesPerSecond: number;
  /** The microseconds of each second that a replica spends on applying them. */
  readonly applyMicros: number;
  readonly queriesPerSecond: number;
  readonly queryMicros: number;
  /** The number of receivers of the busiest topic, for ranges that hold subscriptions. */
  readonly fanOut: number;
  /** The key at which the coprocessor would split the range. It is empty if the range cannot be split. */
  readonly splitKey: Uint8Array;
  /** The time at which the range got its current boundary, on the local monotonic clock. */
  readonly epochSinceMs: number;
}

export const LOAD_WINDOW_MS = 30_000;

export const LOAD_FIGURES = [
  'bytes',
  'sessions',
  'writesPerSecond',
  'applyMicros',
  'queriesPerSecond',
  'queryMicros',
  'fanOut',
] as const;

export type LoadFigure = (typeof LOAD_FIGURES)[number];

/** Returns whether two loads have the same figures and the same split key. */
export function isSameLoad(one: Omit<RangeLoad, 'epochSinceMs'>, other: typeof one): boolean {
  for (const figure of LOAD_FIGURES) if (one[figure] !== other[figure]) return false;
  return one.splitKey === other.splitKey || compareKeys(one.splitKey, other.splitKey) === 0;
}

/** Estimates what a replica costs its store. An idle replica costs 1, so that many idle replicas still add up. */
export function cost({ writesPerSecond, queriesPerSecond }: RangeLoad): number {
  return 1 + (writesPerSecond * 4 + queriesPerSecond) / 1000;
}

export function statusOf(view: ClusterView, store: number): StoreStatus | undefined {
  return view.stores.find(status => status.store === store);
}

export function replicaAt(status: StoreStatus | undefined, range: number): ReplicaStatus | undefined {
  return status?.replicas.find(replica => replica.range === range);
}

/** Returns the lag of a live store's replica, if that replica is behind. */
export function lagAt(status: StoreStatus | undefined, range: number): Lag | undefined {
  return status?.alive ? status.lags?.find(lag => lag.range === range) : undefined;
}

type RangeMembers = Pick<ReplicaStatus, 'range' | 'members'>;

/** Returns whether a member of the range is behind. */
export function hasLag(view: ClusterView, { range, members }: RangeMembers): boolean {
  return members.some(({ store }) => lagAt(statusOf(view, store), range) !== undefined);
}

/** Returns whether a member receives a copy of the range, which a split or a new leader would make it repeat. */
export function isBeingCopied(view: ClusterView, { range, members }: RangeMembers): boolean {
  return members.some(({ store }) => lagAt(statusOf(view, store), range)?.step === 'copy');
}

/** Returns the ranges that `store` leads and that have no change in progress. */
export function ledBy(view: ClusterView, store: number): readonly ReplicaStatus[] {
  const status = statusOf(view, store);
  return status === undefined ? [] : status.replicas.filter(replica => replica.leads && !replica.changing);
}

/** Indexes the leaders of all ranges. It is built once per view, because every balancer looks up every range. */
export class Leaders {
  private readonly byRange = new Map<number, Leadership>();
  private readonly byStart = new Map<string, Leadership[]>();
  private readonly byEnd = new Map<string, Leadership[]>();
  /** The number of distinct bootstraps among the ranges that have a leader. */
  readonly keySpaceCount: number;
  /** The leaders of the ranges of sessions, in key order. */
  readonly sessions: readonly Leadership[];
  /** The leaders of the ranges whose epochs show a forced recovery. */
  readonly recovered: readonly Leadership[];

  constructor({ stores }: ClusterView) {
    const keySpaceCount = new Set<number>();
    for (const status of stores) {
      if (!status.alive) continue;
      for (const replica of status.replicas) {
        if (!replica.leads) continue;
        keySpaceCount.add(replica.keySpaceId);
        const known = this.byRange.get(replica.range);
        if (known === undefined || replica.term > known.replica.term)
          this.byRange.set(replica.range, { status, replica });
      }
    }
    this.keySpaceCount = keySpaceCount.size;
    for (const leadership of this.byRange.values()) {
      const { start, end } = leadership.replica.boundary;
      addTo(this.byStart, start, leadership);
      addTo(this.byEnd, end, leadership);
    }
    this.recovered = [...this.all].filter(({ replica }) => replica.epoch > RECOVERY_STEP);
    this.sessions = [...this.all]
      .filter(({ replica }) => serviceOf(replica) === SERVICE.SESSIONS)
      .sort((one, other) => compareKeys(one.replica.boundary.start, other.replica.boundary.start));
  }

  /** Returns the leader of a range. If two replicas claim to lead, the one with the later term wins. */
  of(range: number): Leadership | undefined {
    return this.byRange.get(range);
  }

  get all(): Iterable<Leadership> {
    return this.byRange.values();
  }

  /** Returns the leaders of the ranges that start at `key`. */
  beginningAt(key: Uint8Array): readonly Leadership[] {
    return this.byStart.get(latin1(key)) ?? [];
  }

  endingAt(key: Uint8Array): readonly Leadership[] {
    return this.byEnd.get(latin1(key)) ?? [];
  }
}

function addTo(map: Map<string, Leadership[]>, key: Uint8Array, leadership: Leadership): void {
  const name = latin1(key);
  const known = map.get(name);
  if (known === undefined) map.set(name, [leadership]);
  else known.push(leadership);
}

const LEADERS = new WeakMap<ClusterView, Leaders>();

export function leadersOf(view: ClusterView): Leaders {
  let leaders = LEADERS.get(view);
  if (leaders === undefined) LEADERS.set(view, (leaders = new Leaders(view)));
  return leaders;
}

export interface Leadership {
  readonly status: StoreStatus;
  readonly replica: ReplicaStatus;
}

/** Returns the stores that may be given a replica of a range of `service`. */
export function eligible(view: ClusterView, service: number): readonly StoreStatus[] {
  return view.stores.filter(
    ({ alive, draining, services }) => alive && !draining && services.includes(service),
  );
}

/** Returns whether a store is leaving permanently: it is draining and accepts no service any more. */
export function leavesForGood(status: StoreStatus | undefined): boolean {
  return status?.draining === true && status.services.length === 0;
}

/** A node that restarts quickly may be noticed this long before the loss of its previous process. */
const OVERLAP_MS = 60_000;

/**
 * Returns the store that has taken the name of a lost one, as when a node returns with an empty disk. Nodes on one
 * machine share their default name, so the store must be the only live one of that name, and must have come up later.
 */
export function successorOf({ stores }: ClusterView, lost: StoreStatus): StoreStatus | undefined {
  if (lost.alive || lost.name === '') return undefined;
  const [only, ...others] = stores.filter(({ alive, name }) => alive && name === lost.name);
  return others.length === 0 && only !== undefined && only.sinceMs > lost.sinceMs - OVERLAP_MS
    ? only
    : undefined;
}

/** Returns whether a store is up and its replica of `range` has not lost its votes in a restore. */
export function canVote(status: StoreStatus | undefined, range: number): boolean {
  return status?.alive === true && replicaAt(status, range)?.restored !== true;
}

/**
 * Returns the voters of a range that can take part in an election. A store that was put back to an older copy may have
 * no replica of the range, or a former one, and only a leader can give it the right one.
 */
export function electorsOf(view: ClusterView, range: number, members: readonly Member[]): readonly Member[] {
  return members.filter(({ store, replica, role }) => {
    const status = statusOf(view, store);
    return role === MEMBER.VOTER && canVote(status, range) && replicaAt(status, range)?.replica === replica;
  });
}

/** Returns whether a range is being changed and all stores that will vote are up, so that the change can end. */
export function isChangeUnderWay(view: ClusterView, { changing, members }: ReplicaStatus): boolean {
  return changing && storesOf(members, MEMBER.VOTER).every(store => statusOf(view, store)?.alive === true);
}

export function serviceOf({ boundary }: Pick<ReplicaStatus, 'boundary'>): number {
  return boundary.start[0]!;
}

/** Returns whether every node needs a replica of the range, because it reads only its own. */
export function isEverywhere(replica: Pick<ReplicaStatus, 'boundary'>): boolean {
  return serviceOf(replica) === SERVICE.RETAINED;
}

/** Returns the sorted stores of the members that have the given role. */
export function storesOf(members: readonly Member[], role: MemberRole): readonly number[] {
  return members
    .filter(member => member.role === role)
    .map(member => member.store)
    .sort((a, b) => a - b);
}

/**
 * Returns the total cost of each store's replicas. The load that a leader reports counts for all members of its range.
 */
export function costs(view: ClusterView): ReadonlyMap<number, number> {
  const sums = new Map(view.stores.map(({ store }) => [store, 0]));
  for (const { alive, replicas } of view.stores)
    for (const { leads, members, load } of replicas)
      if (alive && leads)
        for (const { store } of members) sums.set(store, (sums.get(store) ?? 0) + cost(load));
  return sums;
}
