import {
  type ClusterView,
  leavesForGood,
  MEMBER,
  type Member,
  type StoreStatus,
  storesOf,
} from './cluster-view.js';

/** Zones count only if there are this many, because one of two zones must hold the majority of any range. */
const ZONES_MIN = 3;

/** The crowding of a store whose node already has a replica. Such a store never gets another. */
export const SAME_NODE = Number.POSITIVE_INFINITY;

/** Tells which stores fail together, because they share a node or a zone. */
export class FailureDomains {
  /** True if the stores are in enough zones for the voters of a range to survive the loss of one. */
  readonly isZoned: boolean;
  private readonly byStore: ReadonlyMap<number, StoreStatus>;

  constructor({ stores }: ClusterView) {
    this.byStore = new Map(stores.map(status => [status.store, status]));
    const zones = stores
      .filter(status => status.zone !== '' && !leavesForGood(status))
      .map(({ zone }) => zone);
    this.isZoned = new Set(zones).size >= ZONES_MIN;
  }

  nodeOf(store: number): number {
    return this.byStore.get(store)?.node ?? store;
  }

  /** Returns the store's zone. A node is a zone of its own if it names none, or if zones do not count. */
  zoneOf(store: number): string | number {
    return (this.isZoned && this.byStore.get(store)?.zone) || this.nodeOf(store);
  }

  /** Returns the number of distinct nodes of some stores. */
  countNodes(stores: readonly number[]): number {
    return new Set(stores.map(store => this.nodeOf(store))).size;
  }

  sharesNode(store: number, others: readonly number[]): boolean {
    const node = this.nodeOf(store);
    return others.some(other => this.nodeOf(other) === node);
  }

  /** Returns how many of a range's other voters are in the store's zone, or {@link SAME_NODE}. */
  crowding(store: number, voters: readonly number[]): number {
    if (this.sharesNode(store, voters)) return SAME_NODE;
    const zone = this.zoneOf(store);
    return voters.filter(voter => this.zoneOf(voter) === zone).length;
  }
}

const DOMAINS = new WeakMap<ClusterView, FailureDomains>();

export function domainsOf(view: ClusterView): FailureDomains {
  let domains = DOMAINS.get(view);
  if (domains === undefined) DOMAINS.set(view, (domains = new FailureDomains(view)));
  return domains;
}

/** Returns whether the replica on the store `from` can move to `to` without bringing replicas closer together. */
export function mayMove(view: ClusterView, members: readonly Member[], from: number, to: number): boolean {
  const domains = domainsOf(view);
  const others = members.filter(({ store }) => store !== from);
  const stores = others.map(({ store }) => store);
  if (to === from || domains.sharesNode(to, stores)) return false;
  if (!storesOf(members, MEMBER.VOTER).includes(from)) return true;
  const voters = storesOf(others, MEMBER.VOTER);
  return domains.crowding(to, voters) <= domains.crowding(from, voters);
}
