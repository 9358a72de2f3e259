import { hashText } from '../../base/hash.js';
import { rendezvousPick } from '../../base/rendezvous.js';
import { WANTS } from '../../contract/interest.js';
import { type GroupOffer, TAKE } from '../../contract/remote.js';
import type { HostRoute } from '../../contract/routes.js';
import type { Source } from '../publish/publisher.js';
import { canDeliverNow } from '../session/publish-out.js';
import type { Session } from '../session/session.js';
import type { Subscription } from '../tenant.js';

/** Messages that one place or member gets in a row at most. */
const RUN_MAX = 16;
/** A busy member gets in a row what comes for it within so long, so that it leaves in one write, and is answered in one. */
const TOGETHER_MS = 10;
/** How busy a group is is looked at anew after so long. */
const PACE_MS = 100;
/** Members looked at for one with room, before another shard is asked or the message is queued. */
const MEMBERS_TRIED_MAX = 64;

/** A shared group's members on this shard. */
export class LocalGroup {
  readonly key: string;
  readonly filter: string;
  readonly group: string;
  readonly ordered: boolean;
  private readonly members: Subscription[] = [];
  private turn = 0;
  /** How many messages a member gets in a row, and how many of them the last one still gets. */
  private run = 1;
  private runLeft = 0;
  private counted = 0;
  private countedMs = 0;

  constructor(key: string, filter: string, group: string, ordered: boolean) {
    this.key = key;
    this.filter = filter;
    this.group = group;
    this.ordered = ordered;
  }

  get size(): number {
    return this.members.length;
  }

  add(member: Subscription): void {
    this.members.push(member);
  }

  /** Takes a session's membership away; false when it had none. */
  remove(session: Session): boolean {
    const place = this.members.findIndex(member => member.session === session);
    if (place < 0) return false;
    this.members.splice(place, 1);
    return true;
  }

  /**
   * The next member in turn that can take a message of this QoS now; undefined when none of those tried can. `nowMs` is
   * any clock's.
   */
  pickWithRoom(qos: number, nowMs: number): Subscription | undefined {
    const { members } = this;
    this.count(nowMs);
    const last = members[this.turn];
    if (--this.runLeft >= 0 && last !== undefined && hasRoom(last, qos)) return last;
    const tries = Math.min(members.length, MEMBERS_TRIED_MAX);
    for (let i = 0; i < tries; i++) {
      const member = this.pickInTurn()!;
      if (!hasRoom(member, qos)) continue;
      this.runLeft = this.run - 1;
      return member;
    }
    return undefined;
  }

  private count(nowMs: number): void {
    const elapsedMs = nowMs - this.countedMs;
    this.counted++;
    if (elapsedMs >= 0 && elapsedMs < PACE_MS) return;
    const perMember = this.counted / this.members.length;
    this.run =
      elapsedMs < 0 ? 1 : Math.max(1, Math.min(RUN_MAX, Math.floor((perMember * TOGETHER_MS) / elapsedMs)));
    this.countedMs = nowMs;
    this.counted = 0;
  }

  /** The next member in turn, with room or not. */
  pickInTurn(): Subscription | undefined {
    const { members } = this;
    if (members.length === 0) return undefined;
    this.turn = (this.turn + 1) % members.length;
    return members[this.turn];
  }

  /** The member that a source's messages stay with while the membership stays: the highest random weight. */
  pickForSource(sourceKey: number): Subscription | undefined {
    let best: Subscription | undefined;
    let bestWeight = -1;
    for (const member of this.members) {
      const weight = rendezvousWeight(sourceKey, member.session.sourceKey);
      if (weight > bestWeight) {
        bestWeight = weight;
        best = member;
      }
    }
    return best;
  }
}

/** A member could be sent a message of this QoS at once. */
function hasRoom(member: Subscription, qos: number): boolean {
  const { session } = member;
  const effective = Math.min(qos, member.qos);
  return (
    canDeliverNow(session, effective) &&
    (effective === 0 || (session.inboxConsumer?.hasRoomToPromise ?? true))
  );
}

/** A uniform 32-bit number for a pair (Thaler and Ravishankar's highest random weight). */
export function rendezvousWeight(source: number, member: number): number {
  let x = Math.imul(source ^ 0x9e3779b9, 0x85ebca6b) ^ Math.imul(member ^ 0x7f4a7c15, 0xc2b2ae35);
  x = Math.imul(x ^ (x >>> 16), 0x7feb352d);
  x = Math.imul(x ^ (x >>> 15), 0x846ca68b);
  return (x ^ (x >>> 16)) >>> 0;
}

/** What members of a group are asked to take a message, and who was asked before: one object for all messages of a kind. */
export class Offer implements GroupOffer {
  readonly group: TopicGroup;
  readonly take: number;
  /** Places that had no member with room, or none at all. */
  readonly refused: ReadonlySet<number> | null;
  /** What `without` made last. */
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

  /** Whoever is asked has to take it, room or not. */
  get isLast(): boolean {
    return this.take !== TAKE.WITH_CAPACITY;
  }

  /** To others than `peer`, too. */
  without(peer: number): Offer {
    if (this.next === null || this.nextPeer !== peer) {
      const take = this.isLast ? TAKE.ANY : this.take;
      this.next = new Offer(this.group, take, new Set(this.refused).add(peer));
      this.nextPeer = peer;
    }
    return this.next;
  }
}

/** Where a shared group has live members: a thread of this node, or another node. */
interface Place {
  readonly peer: number;
  readonly isHost: boolean;
  /** Live members; of another node those with room. */
  readonly members: number;
  /** What it is owed of the messages that went by, in members. */
  credit: number;
}

/** A shared group among the receivers of a topic, as dist answered. */
export class TopicGroup {
  readonly key: string;
  readonly keyBytes: Buffer;
  readonly ordered: boolean;
  /** It has persistent members, online or not. */
  isStored = false;
  private readonly offers: Offer[] = [];
  private readonly places: Place[] = [];
  /** Names of the other nodes, by peer. */
  private readonly names = new Map<number, string>();
  private turn: number;
  private hasBegun = false;
  /** The place that has its turn, and how many messages more. */
  private run = 0;
  private runLeft = 0;
  /** Not more than a place has members: so none of them gets a second message before all had one. */
  private runMax = RUN_MAX;

  /** `turn` is where it begins: were it the same for all topics, the first message of each would go to one place. */
  constructor(key: string, ordered: boolean, turn: number) {
    this.key = key;
    this.keyBytes = Buffer.from(key, 'utf8');
    this.ordered = ordered;
    this.turn = turn;
  }

  /** Identifies a publisher; for an ordered group alike on all nodes. */
  sourceOf({ clientId, sourceKey }: Source): number {
    return this.ordered ? hashText(clientId, 0) >>> 0 : sourceKey;
  }

  /** A first offer, to whoever `take` allows. */
  offer(take: number): Offer {
    this.offers[take] ??= new Offer(this, take, null);
    return this.offers[take];
  }

  /** A thread of this node has live members. */
  add(peer: number, members: number): void {
    this.addPlace(peer, false, members);
  }

  /** Another node has members. */
  addHost(peer: number, { wants, weight, name }: Pick<HostRoute, 'wants' | 'weight' | 'name'>): void {
    if ((wants & WANTS.LIVE) !== 0) this.addPlace(peer, true, weight);
    this.names.set(peer, name);
  }

  private addPlace(peer: number, isHost: boolean, members: number): void {
    this.places.push({ peer, isHost, members, credit: 0 });
    if (members < this.runMax) this.runMax = members;
  }

  /**
   * The next place in turn, each as often as it has members, evenly mixed; undefined when there is none but those that
   * `without` has. With `isOwn` only threads of this node. A place gets some messages in a row, which then travel together.
   */
  pick(without: ReadonlySet<number> | null, isOwn: boolean): number | undefined {
    const { run } = this;
    if (this.runLeft > 0 && !isOwn && !without?.has(run)) {
      this.runLeft--;
      return run;
    }
    let best: Place | undefined;
    let total = 0;
    for (const place of this.places) {
      if ((isOwn && place.isHost) || without?.has(place.peer)) continue;
      total += place.members;
      place.credit += place.members;
      if (best === undefined || place.credit > best.credit) best = place;
    }
    if (best === undefined) return undefined;
    if (!this.hasBegun) best = this.begin(total, isOwn) ?? best;
    best.credit -= total;
    this.run = best.peer;
    this.runLeft = isOwn ? 0 : this.runMax - 1;
    return best.peer;
  }

  /** The first message: over many topics, the places have their shares of those. */
  private begin(total: number, isOwn: boolean): Place | undefined {
    this.hasBegun = true;
    let at = (this.turn * strideOf(total)) % total;
    for (const place of this.places) {
      if (isOwn && place.isHost) continue;
      if (at < place.members) return place;
      at -= place.members;
    }
    return undefined;
  }

  /**
   * The place of the member that a source's messages stay with: first the node, by names, so that all nodes choose alike;
   * then the thread, by the highest of as many draws as it has members.
   */
  pickForSource(source: number, ownName: string, isOwn: boolean): number | undefined {
    const weights = new Map<string, number>();
    for (const { peer, isHost, members } of this.places) {
      const name = isHost ? this.names.get(peer)! : ownName;
      if (!isOwn || !isHost) weights.set(name, (weights.get(name) ?? 0) + members);
    }
    const node = isOwn ? ownName : rendezvousPick(source, weights.keys(), name => weights.get(name)!);
    if (node === undefined) return undefined;
    if (node !== ownName) return this.places.find(({ peer }) => this.names.get(peer) === node)!.peer;
    let best: number | undefined;
    let bestWeight = -1;
    for (const { peer, isHost, members } of this.places) {
      for (let i = 0; i < members && !isHost; i++) {
        const weight = rendezvousWeight(source, peer * 65_537 + i);
        if (weight <= bestWeight) continue;
        bestWeight = weight;
        best = peer;
      }
    }
    return best;
  }
}

/** Steps of this length reach every place of `total` before one comes again, and lie far apart. */
function strideOf(total: number): number {
  let stride = Math.max(1, Math.floor(total * 0.618));
  while (divisorOf(stride, total) > 1) stride++;
  return stride;
}

function divisorOf(a: number, b: number): number {
  return b === 0 ? a : divisorOf(b, a % b);
}
