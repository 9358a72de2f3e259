import { latin1 } from '../keys.js';
import type { Boundary } from '../kv.js';
import type { ReplicaId } from '../raft/configuration.js';

/** What every store knows of all of them: the stores' own accounts, as the overlay's shared map brings them. */
export interface ClusterView {
  /** In the order of their ids. */
  readonly stores: readonly StoreStatus[];
}

/** What one store says of itself, and the underlay of it. */
export interface StoreStatus {
  /** Random, kept with its data. */
  readonly store: number;
  /** It runs, and its node is in the underlay's view. The account of one that does not is the last that came. */
  readonly alive: boolean;
  /** Since when it is, or is not, short returns aside (own-status.ts). Milliseconds of the reader's monotonic clock. */
  readonly sinceMs: number;
  /** Takes no new replicas and leads nothing if it can help it: it is about to leave. */
  readonly draining: boolean;
  readonly cores: number;
  /** How people call it; empty while its own entry is not known. */
  readonly name: string;
  /** Of which it takes ranges (SERVICE in keys.ts). */
  readonly services: readonly number[];
  /** Up to which it can hold a range (RANGE_VERSION in replicated/records.ts). */
  readonly level: number;
  /** In the order of the range ids. */
  readonly replicas: readonly ReplicaStatus[];
}

export interface ReplicaStatus {
  readonly range: number;
  /** Raised by each change of the boundary: split, merge. */
  readonly epoch: number;
  readonly boundary: Boundary;
  readonly replica: ReplicaId;
  readonly leads: boolean;
  readonly term: number;
  /** Who takes part, as far as this replica has applied. */
  readonly members: readonly Member[];
  /** Index of the entry that made `members` what they are: the higher one is the newer. */
  readonly membersAt: number;
  /** What all its replicas can read and apply. */
  readonly level: number;
  /** Which bootstrap the range descends from; all ranges of a key space should have one. */
  readonly genesis: number;
  /** Nothing but its own beginning was ever proposed to it. */
  readonly pristine: boolean;
  /** A configuration change, split, merge or transfer is under way. */
  readonly changing: boolean;
  readonly load: RangeLoad;
  /** Known by the leader only: followers that do not answer it, and since when. */
  readonly silent: readonly Silence[];
}

export const MEMBER = { VOTER: 0, LEARNER: 1 } as const;

export interface Member {
  readonly replica: ReplicaId;
  readonly store: number;
  /** One of {@link MEMBER}. */
  readonly role: number;
}

export interface Silence {
  readonly replica: ReplicaId;
  readonly sinceMs: number;
}

/** Means over the last {@link LOAD_WINDOW_MS}; all zero at a replica that does not lead, but for `bytes`. */
export interface RangeLoad {
  readonly bytes: number;
  readonly writesPerSecond: number;
  readonly queriesPerSecond: number;
  readonly queryMicros: number;
  /** Receivers of the busiest topic, for ranges of routes. */
  readonly fanOut: number;
  /** Where the coprocessor would divide it; empty if it cannot be divided. */
  readonly splitKey: Uint8Array;
  /** Since when the range has its present boundary. Milliseconds of the reader's monotonic clock. */
  readonly epochSinceMs: number;
}

export const LOAD_WINDOW_MS = 30_000;

/** A number for what a replica costs its store; 1 is an idle one, so that a hundred of them count as well. */
export function cost({ writesPerSecond, queriesPerSecond }: RangeLoad): number {
  return 1 + (writesPerSecond * 4 + queriesPerSecond) / 1000;
}

export function statusOf(picture: ClusterView, store: number): StoreStatus | undefined {
  return picture.stores.find(account => account.store === store);
}

export function replicaAt(account: StoreStatus | undefined, range: number): ReplicaStatus | undefined {
  return account?.replicas.find(replica => replica.range === range);
}

/** The ranges that `store` leads and that nothing is being done to. */
export function ledBy(picture: ClusterView, store: number): readonly ReplicaStatus[] {
  const account = statusOf(picture, store);
  return account === undefined ? [] : account.replicas.filter(replica => replica.leads && !replica.changing);
}

/** Who leads what: found once for a picture, since every balancer asks it of every range. */
export class Leaders {
  private readonly byRange = new Map<number, Leadership>();
  private readonly byStart = new Map<string, Leadership[]>();
  private readonly byEnd = new Map<string, Leadership[]>();
  /** Of how many bootstraps there are ranges. */
  readonly geneses: number;

  constructor({ stores }: ClusterView) {
    const geneses = new Set<number>();
    for (const account of stores) {
      if (!account.alive) continue;
      for (const replica of account.replicas) {
        if (!replica.leads) continue;
        geneses.add(replica.genesis);
        const known = this.byRange.get(replica.range);
        if (known === undefined || replica.term > known.replica.term)
          this.byRange.set(replica.range, { account, replica });
      }
    }
    this.geneses = geneses.size;
    for (const leadership of this.byRange.values()) {
      const { start, end } = leadership.replica.boundary;
      addTo(this.byStart, start, leadership);
      addTo(this.byEnd, end, leadership);
    }
  }

  /** Of all accounts of a range, the one of its leader; of two that say so, the one of the later term. */
  of(range: number): Leadership | undefined {
    return this.byRange.get(range);
  }

  /** Those of the ranges that begin at a key. */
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

export function leadersOf(picture: ClusterView): Leaders {
  let leaders = LEADERS.get(picture);
  if (leaders === undefined) LEADERS.set(picture, (leaders = new Leaders(picture)));
  return leaders;
}

export interface Leadership {
  readonly account: StoreStatus;
  readonly replica: ReplicaStatus;
}

/** Stores that may be given a replica of a range of `service`. */
export function eligible(picture: ClusterView, service: number): readonly StoreStatus[] {
  return picture.stores.filter(
    ({ alive, draining, services }) => alive && !draining && services.includes(service),
  );
}

/** It drains and will not come back: such a store takes ranges of no service any more. */
export function leavesForGood(account: StoreStatus | undefined): boolean {
  return account?.draining === true && account.services.length === 0;
}

export function serviceOf({ boundary }: Pick<ReplicaStatus, 'boundary'>): number {
  return boundary.start[0]!;
}

/** The stores of the members in one role, in order. */
export function storesOf(members: readonly Member[], role: number): readonly number[] {
  return members
    .filter(member => member.role === role)
    .map(member => member.store)
    .sort((a, b) => a - b);
}

/** What each store's replicas cost it. What a leader says of a range's load counts at all its members. */
export function costs(picture: ClusterView): ReadonlyMap<number, number> {
  const sums = new Map(picture.stores.map(({ store }) => [store, 0]));
  for (const { alive, replicas } of picture.stores)
    for (const { leads, members, load } of replicas)
      if (alive && leads)
        for (const { store } of members) sums.set(store, (sums.get(store) ?? 0) + cost(load));
  return sums;
}
