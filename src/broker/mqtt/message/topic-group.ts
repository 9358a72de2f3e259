import { WANTS } from '../../../common/contract/interest.js';
import { type GroupOffer, TAKE } from '../../../common/contract/remote.js';
import type { HostRoute, Route } from '../../../common/contract/routes.js';
import { type EncodedSpans, WHOLE_TENANT } from '../../../common/contract/spans.js';
import type { Arrivals } from './group-arrivals.js';
import { keyOfClient, OrderedMembers } from './ordered-members.js';

/** The most messages that one destination gets in a row. */
const STREAK_MAX = 16; // @tiny 1 2

/**
 * Describes an offer: the kind of member that may take the message, and the destinations that have refused it. Messages
 * with the same offer share one object.
 */
export class Offer implements GroupOffer {
  readonly group: TopicGroup;
  readonly take: number;
  /** The destinations that had no member with capacity, or no member at all. */
  readonly refused: ReadonlySet<number> | null;
  /** Caches the last result of `without`. */
  private next: Offer | null = null;
  private nextPeer = 0;

  constructor(group: TopicGroup, take: number, refused: ReadonlySet<number> | null) {
    this.group = group;
    this.take = take;
    this.refused = refused;
  }

  get keyBytes(): Buffer {
    return this.group.keyBytes;
  }

  /** True if the destination must take the message even if no member has capacity. */
  get isLast(): boolean {
    return this.take === TAKE.ANY || this.take === TAKE.FOR_SOURCE;
  }

  /** Returns this offer with `peer` added to the destinations that have refused. */
  without(peer: number): Offer {
    if (this.next === null || this.nextPeer !== peer) {
      this.next = new Offer(this.group, this.take, new Set(this.refused).add(peer));
      this.nextPeer = peer;
    }
    return this.next;
  }
}

/** A thread of this node, or another node, on which a shared group has live members. */
interface Destination {
  readonly peer: number;
  readonly isHost: boolean;
  /** The number of live members. For another node, only members with capacity count. */
  readonly members: number;
  /** The destination's current weight in the smooth weighted round robin of `TopicGroup.pick`. */
  credit: number;
}

/** A shared group among the receivers of a topic, as the match thread reported it. */
export class TopicGroup {
  readonly key: string;
  readonly keyBytes: Buffer;
  readonly filter: string;
  /** Null unless the group is ordered. */
  readonly ordered: OrderedMembers | null;
  arrivals: Arrivals | null = null;
  /** The keys of the group's persistent members, online or not, or null if it has none. */
  spans: EncodedSpans | null = null;
  /** True if another thread of this node has live members. An offer to it keeps the message until the reply. */
  isOnOtherShard = false;
  private readonly offers: Offer[] = [];
  private readonly destinations: Destination[] = [];
  private turn: number;
  private hasStarted = false;
  /** The peer of the current destination. `streakLeft` is the number of further messages that it gets in a row. */
  private streak = 0;
  private streakLeft = 0;
  /**
   * A streak is no longer than the smallest destination has members, so that no member gets a second message before all
   * had one.
   */
  private streakMax = STREAK_MAX;

  /**
   * `turn` chooses the first destination. If it were the same for all topics, their first messages would all go to one
   * destination.
   */
  constructor(key: string, filter: string, ordered: boolean, turn: number) {
    this.key = key;
    this.filter = filter;
    this.keyBytes = Buffer.from(key, 'utf8');
    this.ordered = ordered ? new OrderedMembers() : null;
    this.turn = turn;
  }

  get isStored(): boolean {
    return this.spans !== null;
  }

  /** The number of threads and nodes that have live members. */
  get destinationCount(): number {
    return this.destinations.length;
  }

  /** Returns true if the group has live members anywhere but on the thread `peer`. */
  hasMembersBeside(peer: number): boolean {
    return this.destinations.some(destination => destination.peer !== peer);
  }

  /** Returns the key that identifies a message's source. For an ordered group it is the same on all nodes. */
  sourceOf(source: { readonly author: string; readonly sourceKey: number }): number {
    return this.ordered === null ? source.sourceKey : keyOfClient(source.author);
  }

  /** Returns the offer for members of the kind `take` that no destination has refused yet. */
  offer(take: number): Offer {
    this.offers[take] ??= new Offer(this, take, null);
    return this.offers[take];
  }

  /** Adds a thread of this node that has live members. */
  add(peer: number, { members, list = '' }: Pick<Route, 'members' | 'list'>, isOwnShard: boolean): void {
    if (!isOwnShard) this.isOnOtherShard = true;
    this.addDestination(peer, false, members);
    this.ordered?.addConnected(peer, list, members, `${peer}`);
  }

  /** Adds another node that has members. */
  addHost(
    peer: number,
    { wants, weight, name, lists }: Pick<HostRoute, 'wants' | 'weight' | 'name' | 'lists'>,
  ): void {
    if ((wants & WANTS.LIVE) === 0) return;
    this.addDestination(peer, true, weight);
    this.ordered?.addConnected(peer, lists?.[0] ?? '', weight, name);
  }

  /** Adds the ranges that store members. */
  addStored({ spans = WHOLE_TENANT, lists = [] }: HostRoute): void {
    this.spans = spans;
    for (const list of lists) this.ordered!.addStored(list);
  }

  private addDestination(peer: number, isHost: boolean, members: number): void {
    this.destinations.push({ peer, isHost, members, credit: 0 });
    if (members < this.streakMax) this.streakMax = members;
  }

  /**
   * Returns the next destination by smooth weighted round robin over the member counts, or undefined if `without`
   * excludes all. With `isOwn`, only threads of this node count. A destination gets several messages in a row, which
   * then travel together.
   */
  pick(without: ReadonlySet<number> | null, isOwn: boolean): number | undefined {
    const { streak } = this;
    if (this.streakLeft > 0 && !isOwn && !without?.has(streak)) {
      this.streakLeft--;
      return streak;
    }
    let best: Destination | undefined;
    let total = 0;
    for (const destination of this.destinations) {
      if ((isOwn && destination.isHost) || without?.has(destination.peer)) continue;
      total += destination.members;
      destination.credit += destination.members;
      if (best === undefined || destination.credit > best.credit) best = destination;
    }
    if (best === undefined) return undefined;
    if (!this.hasStarted) best = this.begin(total, isOwn) ?? best;
    best.credit -= total;
    this.streak = best.peer;
    this.streakLeft = isOwn ? 0 : this.streakMax - 1;
    return best.peer;
  }

  /**
   * Picks the destination of a topic's first message, so that first messages of many topics are spread by member count.
   */
  private begin(total: number, isOwn: boolean): Destination | undefined {
    this.hasStarted = true;
    let at = (this.turn * strideOf(total)) % total;
    for (const destination of this.destinations) {
      if (isOwn && destination.isHost) continue;
      if (at < destination.members) return destination;
      at -= destination.members;
    }
    return undefined;
  }
}

/**
 * Returns a stride that is coprime to `total` and near its golden section, so that steps visit every position and lie
 * far apart.
 */
function strideOf(total: number): number {
  let stride = Math.max(1, Math.floor(total * 0.618));
  while (divisorOf(stride, total) > 1) stride++;
  return stride;
}

function divisorOf(a: number, b: number): number {
  return b === 0 ? a : divisorOf(b, a % b);
}
