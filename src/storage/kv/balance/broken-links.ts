/**
 * Moves the leadership of ranges away from the ends of a broken link. Both ends stay in the cluster, because other
 * nodes reach them, and Raft keeps a leader that hears a majority. But a node can use no range whose leader it does not
 * reach.
 *
 * Each store publishes the nodes to which its link is broken. A leader at either end of such a link transfers all its
 * ranges to voters that more nodes reach (store-manager.ts), and no balancer gives it a range while the link is listed.
 *
 * The transfers end, because each one shrinks the set of nodes that do not reach the leader. A link that has recovered
 * stays listed for a while, and twice as long after each further failure, so a flapping link soon stays listed throughout.
 */
import { type ClusterView, type StoreStatus, statusOf } from './cluster-view.js';

/** A link is broken after it has been down for this many seconds. A second in which it is up takes a quarter of one off. */
const BROKEN_SECONDS = 3;
const RECOVERY_PER_SECOND = 1 / 4;
/** A link stays listed for this long after its first failure, and at most for the maximum after later ones. */
const HOLD_SECONDS = 30;
const HOLD_SECONDS_MAX = 3_600;
/** The earlier failures of a link are forgotten when it has been up for this long. */
const FORGET_SECONDS = 2 * HOLD_SECONDS_MAX;
/**
 * Another node must be better reached for this long, unless both ends list the link. When a node dies, all others list
 * their links to it at slightly different times, and that is no reason for a transfer.
 */
const BETTER_SECONDS = 3;
/** A store lists at most this many links. */
export const BROKEN_LINKS_MAX = 256;

interface Link {
  downSeconds: number;
  upSeconds: number;
  /** The time for which the link stays listed after its present or last failure, or 0 before the first one. */
  holdSeconds: number;
  isListed: boolean;
}

/** Judges the links of one store. The class is pure. It counts seconds, so a pause of its process does not count. */
export class BrokenLinks {
  /** The nodes to which the link is or was recently broken. The array stays the same object until they change. */
  nodes: readonly number[] = [];
  private links = new Map<number, Link>();
  /** The number of seconds for which each other store has been better reached than this one. */
  private betterSeconds = new Map<number, number>();
  /** True if the other end of a listed link lists it too, which a dead node would not. */
  private isMutual = false;

  /** `states` says for each other node in the cluster whether the link to it is up. A node that restarts has a new id. */
  second(states: ReadonlyMap<number, boolean>, view: ClusterView, self: number): void {
    this.links = new Map([...states].map(([node, isUp]) => [node, follow(this.links.get(node), isUp)]));
    const listed = [...this.links].flatMap(([node, { isListed }]) => (isListed ? node : []));
    const nodes = listed.slice(0, BROKEN_LINKS_MAX);
    if (nodes.join() !== this.nodes.join()) this.nodes = nodes;
    const own = statusOf(view, self)!;
    this.isMutual = view.stores.some(
      other => nodes.includes(other.node) && other.brokenLinks?.includes(own.node),
    );
    const better = view.stores.filter(other => isBetterReached(view, other, own));
    this.betterSeconds = new Map(
      better.map(({ store }) => [store, (this.betterSeconds.get(store) ?? 0) + 1]),
    );
  }

  /** The stores that should take over the ranges that this one leads. */
  get successors(): readonly number[] {
    const secondsMin = this.isMutual ? 1 : BETTER_SECONDS;
    return [...this.betterSeconds].flatMap(([store, seconds]) => (seconds >= secondsMin ? store : []));
  }
}

/** Returns the state of a link one second later. */
function follow(known: Link | undefined, isUp: boolean): Link {
  const link = known ?? { downSeconds: 0, upSeconds: 0, holdSeconds: 0, isListed: false };
  link.upSeconds = isUp ? link.upSeconds + 1 : 0;
  link.downSeconds = isUp
    ? Math.max(0, link.downSeconds - RECOVERY_PER_SECOND)
    : Math.min(BROKEN_SECONDS, link.downSeconds + 1);
  if (!link.isListed && link.downSeconds === BROKEN_SECONDS) {
    link.isListed = true;
    link.holdSeconds = Math.min(HOLD_SECONDS_MAX, 2 * link.holdSeconds || HOLD_SECONDS);
  }
  if (link.upSeconds >= link.holdSeconds) link.isListed = false;
  if (link.upSeconds >= FORGET_SECONDS) link.holdSeconds = 0;
  return link;
}

/** Returns whether a balancer may make the store a leader, as far as the links are concerned. */
export function isReachedByAll(view: ClusterView, { node }: StoreStatus): boolean {
  return !cutsOf(view).has(node);
}

/** Returns whether all nodes that reach `other` also reach `one`, and some further node does. */
function isBetterReached(view: ClusterView, one: StoreStatus, other: StoreStatus): boolean {
  const cuts = cutsOf(view);
  const worse = cuts.get(other.node);
  if (worse === undefined || !one.alive) return false;
  const better = [...(cuts.get(one.node) ?? [])];
  return better.length < worse.size && better.every(node => worse.has(node));
}

const CUTS = new WeakMap<ClusterView, ReadonlyMap<number, ReadonlySet<number>>>();

/** Returns, for each node with a broken link, the nodes at the other ends. The report of either end suffices. */
function cutsOf(view: ClusterView): ReadonlyMap<number, ReadonlySet<number>> {
  const known = CUTS.get(view);
  if (known !== undefined) return known;
  const cuts = new Map<number, Set<number>>();
  const add = (node: number, other: number) => cuts.set(node, (cuts.get(node) ?? new Set()).add(other));
  for (const { alive, node, brokenLinks = [] } of view.stores)
    for (const other of alive ? brokenLinks : []) {
      add(node, other);
      add(other, node);
    }
  CUTS.set(view, cuts);
  return cuts;
}
