import { hashText } from '../../../common/base/hash.js';
import { isRemote } from '../../../common/contract/hosts.js';
import { MEMBER, type MemberList, readMembers } from '../../../common/contract/member-list.js';
import type { Kind } from './kind.js';

/** The fields of a routed `Publication` that decide which members can take it. */
interface Routed {
  readonly qos: number;
  readonly kind: Kind;
  readonly isRemote: boolean;
  readonly topic: {
    readonly isReserved: boolean;
    readonly isUnstored: boolean;
    readonly tenant: { readonly queuesQos0: boolean };
  } | null;
}

/** The peer of a member that is not connected. */
export const ABSENT = -1;

/** Returns the number that stands for a publisher or a member in `weightOf`. It is the same on all nodes. */
export function keyOfClient(clientId: string): number {
  return hashText(clientId, 0) >>> 0;
}

/**
 * Returns a member's weight for a publisher, who belongs to the heaviest member (Thaler and Ravishankar's highest random
 * weight). A member that joins or leaves therefore changes no other member's claim. Nodes must agree on this function.
 */
export function weightOf(source: number, member: number): number {
  let x = Math.imul(source ^ 0x9e3779b9, 0x85ebca6b) ^ Math.imul(member ^ 0x7f4a7c15, 0xc2b2ae35);
  x = Math.imul(x ^ (x >>> 16), 0x7feb352d);
  x = Math.imul(x ^ (x >>> 15), 0x846ca68b);
  return (x ^ (x >>> 16)) >>> 0;
}

export class OrderedMember {
  readonly clientId: string;
  readonly key: number;
  /** The thread of this node, or the other node, to which the member is connected, or ABSENT. */
  readonly peer: number;
  readonly flags: number;

  constructor(clientId: string, peer: number, flags: number) {
    this.clientId = clientId;
    this.key = keyOfClient(clientId);
    this.peer = peer;
    this.flags = flags;
  }

  /** Returns true if a message goes straight into the member's stored queue, and false if it goes to `peer`. */
  stores({ qos, topic }: Routed): boolean {
    if (qos > 0 && (this.flags & MEMBER.STORES) !== 0) return true;
    if (this.peer !== ABSENT || (this.flags & MEMBER.QUEUES_QOS0) === 0) return false;
    return qos > 0 || (topic!.tenant.queuesQos0 && !topic!.isReserved);
  }
}

/** Marks a connected persistent member that its range is about to name. Its SUBSCRIBE has not been answered yet. */
const JOINING = 0x100;
/** A member without this addition to its weight gets a message only if no other can. */
const PREFERRED = 2 ** 32;
const LISTS_BYTES = 500;
const MEMBER_BYTES = 120;

/**
 * All members of an ordered group (`$oshare`), and the choice among them.
 *
 * The choice depends only on the client ids of the publisher and of the members. A persistent member is known from its range,
 * whether or not it is connected, and the publisher's thread inserts its QoS 1 and 2 messages there. Neither the member nor
 * the path of those messages thus changes when the member restarts. A clean member is known from its thread or node.
 *
 * A member that could only drop the message, such as an absent one at QoS 0, is left out. Members that are not named
 * (contract/member-list.ts) are reached while they are connected, under names that stand for their thread or node.
 */
export class OrderedMembers {
  private readonly connected: { readonly peer: number; readonly list: MemberList }[] = [];
  private readonly stored: MemberList[] = [];
  private readonly unnamed: OrderedMember[] = [];
  private merged: readonly OrderedMember[] | null = null;

  /** Adds the `count` members that are connected to a thread or node. `place` is its name for those that are not listed. */
  addConnected(peer: number, list: MemberList, count: number, place: string): void {
    this.connected.push({ peer, list });
    this.merged = null;
    for (let at = 0; at < count && list === ''; at++)
      this.unnamed.push(new OrderedMember(`${place} ${at}`, peer, 0));
  }

  /** Adds the members that a range stores. */
  addStored(list: MemberList): void {
    this.stored.push(list);
    this.merged = null;
  }

  /** The approximate memory of the lists and their members. */
  get bytes(): number {
    return this.all.reduce((sum, { clientId }) => sum + MEMBER_BYTES + 2 * clientId.length, LISTS_BYTES);
  }

  get hasAbsent(): boolean {
    return this.all.some(({ peer }) => peer === ABSENT);
  }

  private get all(): readonly OrderedMember[] {
    return (this.merged ??= this.merge());
  }

  private merge(): OrderedMember[] {
    const stored = new Map(this.stored.flatMap(readMembers).map(({ clientId, flags }) => [clientId, flags]));
    const joining = this.stored.includes('') ? 0 : JOINING;
    const all = [...this.unnamed];
    for (const { peer, list } of this.connected)
      for (const { clientId, flags } of readMembers(list)) {
        const own = (flags & MEMBER.PERSISTENT) === 0 ? 0 : (stored.get(clientId) ?? joining);
        all.push(new OrderedMember(clientId, peer, own));
      }
    for (const { clientId } of all) stored.delete(clientId);
    for (const [clientId, flags] of stored) all.push(new OrderedMember(clientId, ABSENT, flags));
    // The order makes all threads choose alike between members with equal keys.
    return all.sort((one, other) => (one.clientId < other.clientId ? -1 : 1));
  }

  /** Returns the member for a message of the publisher with the key `source`. The peers in `refused` cannot take it. */
  pick(source: number, message: Routed, refused: ReadonlySet<number> | null): OrderedMember | undefined {
    let best: OrderedMember | undefined;
    let bestWeight = -1;
    for (const member of this.all) {
      // A moved message has waited long enough, and has lost its order anyway.
      const isLastResort =
        (member.flags & MEMBER.SKIPPED) !== 0 || (member.peer === ABSENT && message.kind.isBacklog);
      const weight = weightOf(source, member.key) + (isLastResort ? 0 : PREFERRED);
      if (weight <= bestWeight || !mayTake(member, message, refused)) continue;
      best = member;
      bestWeight = weight;
    }
    return best;
  }
}

function mayTake(member: OrderedMember, message: Routed, refused: ReadonlySet<number> | null): boolean {
  const { peer, flags } = member;
  const isReachable = peer !== ABSENT && refused?.has(peer) !== true;
  // The publisher's node has chosen a member that is connected to this one.
  if (message.isRemote) return isReachable && !isRemote(peer);
  // Later messages would go straight to the range, and could overtake one that has gone to the member's thread.
  if (flags === JOINING && message.qos > 0 && !message.topic!.isUnstored) return false;
  return isReachable || member.stores(message);
}
