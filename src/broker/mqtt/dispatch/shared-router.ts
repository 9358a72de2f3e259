import { type ByteReader, bufferOf } from '../../../common/base/bytes.js';
import { SHARD_HOPS } from '../../../common/base/metrics.js';
import { OP, STATUS, type Status } from '../../../common/contract/contract.js';
import type { DropReason } from '../../../common/contract/drops.js';
import { isRemote } from '../../../common/contract/hosts.js';
import { BATCH_MESSAGES_MAX, insertTarget, readTarget } from '../../../common/contract/inbox-messages.js';
import { Message, readMessage } from '../../../common/contract/message.js';
import { encodeTake, FrameStatuses, readStatuses, TAKE } from '../../../common/contract/remote.js';
import {
  OfferReader,
  readPackets,
  writeOffer,
  writePackets,
  writePublish,
} from '../../../common/contract/shard.js';
import { BatchParts, fillWithBatch, partOf, Slices } from '../message/batch.js';
import type { Drops } from '../message/drops.js';
import { FAILURE, failureOf } from '../message/failure.js';
import { GroupRequest } from '../message/group-request.js';
import { TARGET } from '../message/kind.js';
import type { LocalGroup } from '../message/local-group.js';
import { Publication } from '../message/publication.js';
import { NO_SOURCE, Source } from '../message/source.js';
import type { InboxTarget } from '../message/subscriber.js';
import type { Subscription } from '../message/subscription.js';
import { assertSameTenant, type Tenant } from '../message/tenant.js';
import type { Offer, TopicGroup } from '../message/topic-group.js';
import type { Call } from '../peers/caller.js';
import type { Router } from '../routing/router.js';
import { reportQueueFull } from './deliver.js';
import { dependsOnReply, type Egress, type FrameCall } from './egress.js';
import { FrameReply } from './frame-reply.js';
import type { Inserts } from './inserts.js';
import type { Qos0Inserts } from './qos0-inserts.js';

/** For a group with persistent members, a node has this many reply time-outs of mqtt/dispatch/egress.ts to answer. */
const STORED_ROUNDS = 4;
const NO_IDS: readonly number[] = [];

/**
 * Chooses one member of a shared group for each message.
 *
 * No thread owns a group. Each publishing thread picks a destination, which is a thread of its node or another node,
 * weighted by live members. On a thread, the next member with capacity takes the message; another node picks one of its
 * threads. A destination without such a member refuses, and the next is asked. If all refuse, the first queues the
 * message. Persistent members count as live while they are online, and receive QoS 1 and 2 through their inbox. If no
 * member is live, the range that stores the persistent members picks one.
 *
 * Offers to another node are batched into frames like all messages (mqtt/dispatch/egress.ts). QoS 0 offers get no reply. For
 * QoS 1 and 2 the reply is awaited for at most 750 ms. After that the publisher is acknowledged, unless its reason code
 * depends on the reply. A message is offered again if the node later refuses it or is lost. An overdue node gets no further
 * offers until it replies (`overduePeers`).
 *
 * If all members are behind full links, a QoS 1 or 2 message waits here, unacknowledged.
 *
 * If a group has persistent members, the publisher is not acknowledged without a reply: after three seconds the message
 * goes to other members. A message that must arrive once (QoS 2, or a will) is stored only by the publisher's thread,
 * together with its mark, so other destinations merely name their member.
 *
 * A batch at QoS 1 or 2 is shared among the destinations, each of which gives its members slices, and refuses the rest.
 *
 * In an ordered group (`$oshare`), the publishing thread chooses the member itself (message/ordered-members.ts). It inserts
 * the message for a persistent one. Otherwise it offers it to the member's destination, which comes to the same choice.
 */
export class SharedRouter {
  private readonly router: Router;
  private readonly drops: Drops;
  private readonly inserts: Inserts;
  private readonly qos0Inserts: Qos0Inserts;
  private readonly clusterMs: () => number;
  /** Returns the way to other nodes. Only a cluster has destinations that need it. */
  readonly egress: () => Egress;
  private readonly message = new Message();
  private readonly parts = new BatchParts();
  private readonly offered = new OfferReader();
  private readonly packets = new Publication();
  /** The other nodes whose reply to an offer is overdue. */
  readonly overduePeers = new Set<number>();
  /** The messages that wait for a full link, by peer. Their sources bound them, and a peer without any has no entry. */
  private readonly waiting = new Map<number, Waiting[]>();
  /** Counts the messages for which the range picks the member, which varies its pick. */
  private draws = 0;

  constructor(
    router: Router,
    drops: Drops,
    inserts: Inserts,
    qos0Inserts: Qos0Inserts,
    clusterMs: () => number,
    egress: () => Egress,
  ) {
    this.router = router;
    this.drops = drops;
    this.inserts = inserts;
    this.qos0Inserts = qos0Inserts;
    this.clusterMs = clusterMs;
    this.egress = egress;
  }

  deliver(publication: Publication, group: TopicGroup, publisher: Source): void {
    const { parts } = this;
    publication.receivers++;
    if (publication.count === 1) return this.choose(publication, group, publisher);
    if (publication.qos === 0)
      for (let part = parts.first(publication); part !== null; part = parts.next())
        this.choose(part, group, publisher);
    else if (group.ordered !== null || group.destinationCount <= 1)
      this.choose(publication, group, publisher);
    else {
      const share = Math.ceil(publication.count / group.destinationCount);
      for (const slices = new Slices(publication); slices.left > 0;)
        slices.next(share, slice => this.choose(slice, group, publisher));
    }
  }

  /** Gives each of this thread's members its turn's share of a batch. It stops when `take` allows no member. */
  private deliverSlices(
    slices: Slices,
    local: LocalGroup,
    take: number,
    source: number,
    publisher: Source,
  ): void {
    while (slices.left > 0) {
      let member =
        take === TAKE.FOR_SOURCE ? local.pickForSource(source) : local.pickWithCapacity(1, this.clusterMs());
      if (take === TAKE.ANY) member ??= local.pickBusy();
      if (member === undefined) return;
      const { subscriber } = member;
      let count = Math.min(slices.left, subscriber.sharedBatchMax(member));
      if (subscriber.storedQueue !== null) count = Math.min(count, BATCH_MESSAGES_MAX);
      if (take !== TAKE.FOR_SOURCE) count = local.extendTurn(count);
      slices.nextOrWhole(count, slice => this.deliverToMember(slice, publisher, member));
    }
  }

  private choose(publication: Publication, group: TopicGroup, publisher: Source): void {
    const { isRemote } = publication;
    if (group.ordered !== null && publication.target !== TARGET.PROBE)
      return this.chooseInOrder(publication, group.offer(TAKE.FOR_SOURCE), publisher);
    const overdue = this.overduePeers.size === 0 || isRemote ? null : this.overduePeers;
    const peer = group.pick(overdue, isRemote) ?? group.pick(null, isRemote);
    if (peer === undefined) this.deliverOffline(publication, group, publisher);
    else this.offer(publication, group.offer(firstTakeOf(publication)), publisher, peer);
  }

  private chooseInOrder(publication: Publication, offer: Offer, publisher: Source): void {
    const { group, refused } = offer;
    const member = group.ordered!.pick(sourceOf(publication, group, publisher), publication, refused);
    if (member === undefined) return this.waitOrStore(publication, offer, publisher);
    if (publication.isRemote || !member.stores(publication))
      return this.offer(publication, offer, publisher, member.peer);
    // The range applies the options of the member's subscription.
    const target = insertTarget({ clientId: member.clientId, group: group.key, qos: publication.qos });
    if (publication.qos === 0) this.qos0Inserts.insert(publication, publisher, target);
    else if (publication.count === 1) this.inserts.insertShared(publication, publisher, target);
    else
      for (const slices = new Slices(publication); slices.left > 0;)
        slices.nextOrWhole(Math.min(slices.left, BATCH_MESSAGES_MAX), slice =>
          this.inserts.insertShared(slice, publisher, target),
        );
  }

  /** Offers the message to the members at one destination. */
  private offer(publication: Publication, offer: Offer, publisher: Source, peer: number): void {
    const { links } = this.router;
    if (isRemote(peer)) return this.offerHost(publication, offer, publisher, peer);
    const { group, take } = offer;
    const source = sourceOf(publication, group, publisher);
    if (peer !== links.shards[links.shard]) {
      const call = new OfferCall(this, publication, offer, publisher, peer);
      const encoded = encodeTake(take, requestsName(publication, group));
      this.sendOffer(publication, group.key, source, peer, encoded, call);
      publication.waits++;
      return;
    }
    const { tenant } = publication.topic!;
    const local = tenant.groups.get(group.key);
    if (publication.count > 1) {
      const slices = new Slices(publication);
      if (local !== undefined) this.deliverSlices(slices, local, take, source, publisher);
      if (slices.left > 0)
        slices.next(slices.left, rest => this.refused(rest, offer.without(peer), publisher));
      return;
    }
    const member = local === undefined ? undefined : this.pick(local, publication, source, take);
    if (member === undefined) this.refused(publication, offer.without(peer), publisher);
    else this.deliverToMember(publication, publisher, member);
  }

  private offerHost(publication: Publication, offer: Offer, publisher: Source, peer: number): void {
    const egress = this.egress();
    const mayExceed = offer.isLast && !publisher.isMove && !this.waiting.has(peer);
    if (!egress.admits(peer, mayExceed, publication.qos)) {
      const keepsMember = offer.take === TAKE.FOR_SOURCE && egress.isFull(peer);
      if (keepsMember) return this.waitForLink(publication, offer.group, publisher, peer);
      return this.refused(publication, offer.without(peer), publisher);
    }
    const needsResponse = publication.qos > 0;
    if (needsResponse) {
      publication.waits++;
      publication.offers++;
    }
    const names = requestsName(publication, offer.group);
    if (!names && egress.appendToFrame(publication, publisher, peer, offer, needsResponse)) return;
    const call = needsResponse ? new HostOffer(this, publication, offer, publisher, peer) : null;
    egress.offer(publication, publisher, peer, offer, call, names);
  }

  private sendOffer(
    publication: Publication,
    key: string,
    sourceKey: number,
    peer: number,
    take: number,
    call: Call,
  ): void {
    const { caller, counters } = this.router;
    const { count } = publication;
    const { name } = publication.topic!.tenant;
    const frame = writeOffer(
      caller.begin(count > 1 ? OP.SHARD_SHARED_PACKETS : OP.SHARD_SHARED, call),
      key,
      take,
      sourceKey,
    );
    if (count > 1) writePackets(frame, name, publication);
    else writePublish(frame, name, publication.toMessage(this.message));
    caller.send(peer);
    counters.values[SHARD_HOPS]! += count;
  }

  /** Handles the reply to an offer, which has a status for each message. Those that no member took are offered to `others`. */
  onResponse(publication: Publication, others: Offer, publisher: Source, statuses: readonly Status[]): void {
    if (statuses.every(status => status === STATUS.OK)) return publisher.settle(publication);
    publication.leaveLentMemory();
    if (publication.count === 1) this.onStatus(publication, others, publisher, statuses[0]!);
    else
      for (const slices = new Slices(publication); slices.left > 0;) {
        const status = statuses[slices.index]!;
        let count = 1;
        while (statuses[slices.index + count] === status) count++;
        slices.next(count, slice => this.onStatus(slice, others, publisher, status));
      }
    publisher.settle(publication);
  }

  private onStatus(publication: Publication, others: Offer, publisher: Source, status: Status): void {
    // A member took the message but could not queue or store it. That is reported, not retried on another member.
    if (status === STATUS.UNAVAILABLE || status === STATUS.FULL) publication.refuse(failureOf(status));
    else if (status === STATUS.NO_QUORUM) this.onNoQuorum(publication, others.group, publisher);
    else if (status !== STATUS.OK) this.refused(publication, others, publisher);
  }

  /**
   * Handles an offer that failed with NO_QUORUM. A publisher that cannot be told waits while this thread stores the
   * message.
   */
  private onNoQuorum(publication: Publication, group: TopicGroup, publisher: Source): void {
    if (publication.isRemote) publication.refuse(FAILURE.NO_QUORUM);
    else if (publisher.supportsReasonCodes) publication.refuse(failureOf(STATUS.NO_QUORUM));
    else this.deliverOffline(publication, group, publisher);
  }

  /** Handles a NAMED reply by storing the message for the member that it names. */
  named(publication: Publication, { key }: TopicGroup, publisher: Source, body: ByteReader): void {
    this.store(publication, publisher, { ...readTarget(body), group: key });
    publisher.settle(publication);
  }

  private store(publication: Publication, publisher: Source, member: InboxTarget): void {
    const { group } = publication;
    if (!group?.requestsName) return this.inserts.insertShared(publication, publisher, member);
    member.storedQueue?.expectNamed();
    group.member = member;
    publication.refuse(FAILURE.NAMED);
  }

  /**
   * Offers a refused message to the next destination. When all have refused, it is offered to any member, who queues
   * it.
   */
  refused(publication: Publication, offer: Offer, publisher: Source): void {
    const { isRemote } = publication;
    const { group, isLast, take } = offer;
    if (take === TAKE.FOR_SOURCE) return this.chooseInOrder(publication, offer, publisher);
    const next = group.pick(offer.refused, isRemote);
    if (next !== undefined) this.offer(publication, offer, publisher, next);
    else if (isLast) this.waitOrStore(publication, offer, publisher);
    else if (publication.isOffered && publication.qos > 0) publication.refuse(FAILURE.NO_MEMBER);
    else this.offer(publication, group.offer(TAKE.ANY), publisher, group.pick(null, isRemote)!);
  }

  /** Handles a message that no destination has queued, because its members have left or its link is full or lost. */
  private waitOrStore(publication: Publication, { group, refused }: Offer, publisher: Source): void {
    const mayBeStored = publication.qos > 0 && group.isStored && !publisher.isMove;
    const hosts = mayBeStored ? [] : [...(refused ?? [])].filter(isRemote);
    const full = hosts.find(peer => this.egress().isFull(peer));
    if (full !== undefined) return this.waitForLink(publication, group, publisher, full);
    // The source of a returned message repeats it until the link is back, or the node has left the group.
    const isCutOff =
      !group.isStored && hosts.some(peer => !this.egress().admits(peer, false, publication.qos));
    if (isCutOff && publication.kind.isBacklog) publication.refuse(FAILURE.UNAVAILABLE);
    else this.deliverOffline(publication, group, publisher);
  }

  private waitForLink(publication: Publication, group: TopicGroup, publisher: Source, peer: number): void {
    if (publication.qos === 0) return this.drop('link_congested', publication, publisher);
    publication.waits++;
    this.waiting.getOrInsertComputed(peer, () => []).push({ publication, group, publisher });
  }

  /** Offers the waiting messages again after the link to `peer` has drained or is gone. */
  onLinkDrained(peer: number): void {
    const waiting = this.waiting.get(peer) ?? [];
    this.waiting.delete(peer);
    for (const { publication, group, publisher } of waiting) {
      const topic = publication.topic!;
      publication.leaveLentMemory();
      const groups = this.router.cache.isRouted(topic) ? topic.receivers.groups : [];
      this.choose(publication, groups.find(({ key }) => key === group.key) ?? group, publisher);
    }
    // A source may send further messages when one is settled, and those must not overtake the others.
    for (const { publication, publisher } of waiting) publisher.settle(publication);
  }

  private deliverOffline(publication: Publication, group: TopicGroup, publisher: Source): void {
    const { qos, topic } = publication;
    if (publication.isOffered && qos > 0) publication.refuse(FAILURE.NO_MEMBER);
    else if (publication.count > 1)
      new Slices(publication).singly(one => this.deliverOffline(one, group, publisher));
    else if (group.spans !== null && (qos > 0 || (topic!.tenant.queuesQos0 && !topic!.isReserved))) {
      const source = sourceOf(publication, group, publisher);
      const draw = group.ordered === null ? (source + ++this.draws) >>> 0 : source;
      const member = { ...insertTarget({ group: group.key, draw }), spans: group.spans };
      if (qos > 0) this.inserts.insertShared(publication, publisher, member);
      else this.qos0Inserts.insert(publication, publisher, member);
    } else if (publication.isOffered) publication.refuse(FAILURE.NO_MEMBER);
    else this.drop('no_receiver', publication, publisher);
  }

  private drop(reason: DropReason, publication: Publication, publisher: Source): void {
    publication.misses++;
    this.drops.drop(reason, publication, publisher);
  }

  /**
   * Offers an already acknowledged message to another member, because the node that had it has refused it or is gone.
   */
  offerAgain(publication: Publication, offer: Offer): void {
    const again = publication.cloneForRepublish();
    again.topic = publication.topic;
    this.refused(again, offer, NO_SOURCE);
  }

  private pick(
    group: LocalGroup,
    publication: Publication,
    sourceKey: number,
    take: number,
  ): Subscription | undefined {
    if (take === TAKE.WITH_CAPACITY) return group.pickWithCapacity(publication.qos, this.clusterMs());
    if (take === TAKE.FOR_SOURCE) return group.pickForSource(sourceKey);
    if (take === TAKE.IDLE) return group.pickIdle(publication.qos, publication.costBytes, this.clusterMs());
    if (take === TAKE.PROBE_CAPACITY) return group.findWithCapacity();
    return take === TAKE.PROBE_IDLE ? group.findIdle() : group.pickBusy();
  }

  /** Delivers a message to a member on this shard. */
  private deliverToMember(publication: Publication, publisher: Source, member: Subscription): void {
    if (publication.target === TARGET.PROBE) return;
    assertSameTenant(publication.topic!.tenant, member.subscriber.tenant);
    const delivery = member.subscriber.deliverShared(publication, member);
    if (delivery === 'store') this.store(publication, publisher, inboxOf(member, publication));
    else if (delivery === 'full') reportQueueFull(publication, publisher);
    else if (delivery === 'singly') this.deliverSingly(publication, publisher, member);
  }

  private deliverSingly(slice: Publication, publisher: Source, member: Subscription): void {
    const { parts } = this;
    for (let part = parts.first(slice), index = 0; part !== null; part = parts.next(), index++) {
      this.deliverToMember(part, publisher, member);
      if (part.failure !== null) slice.refuseForFullQueue(index);
      if (part.misses > 0) slice.miss(index);
    }
  }

  /** Handles SHARD_SHARED or SHARD_SHARED_PACKETS, in which another shard offers messages to this shard's members. */
  onOffer(peer: number, callId: number, reader: ByteReader, isBatch: boolean): void {
    const { router } = this;
    const { tenant: name, key, take, source } = this.offered.over(reader);
    const request = GroupRequest.ofOffer(key, take, source);
    const tenant = router.tenant(name);
    const publication = isBatch
      ? this.readBatch(reader, tenant)
      : Publication.of(readMessage(reader, this.message));
    if (!isBatch) router.setTopic(publication, tenant);
    publication.addressTo(request);
    const response = new OfferResponse(new FrameReply(router.caller, peer, callId), publication, source);
    const group = tenant.groups.get(key);
    if (group === undefined) publication.refuse(FAILURE.NO_MEMBER);
    else if (isBatch) {
      const slices = new Slices(publication);
      this.deliverSlices(slices, group, request.take!, source, response);
      if (slices.left > 0) slices.next(slices.left, rest => rest.refuse(FAILURE.NO_MEMBER));
    } else {
      const member = this.pick(group, publication, source, request.take!);
      if (member === undefined) publication.refuse(FAILURE.NO_MEMBER);
      else this.deliverToMember(publication, response, member);
    }
    response.settle(publication);
  }

  /** Copies a batch out of the ring. */
  private readBatch(reader: ByteReader, tenant: Tenant): Publication {
    const { packets } = this;
    const batch = new Publication();
    readPackets(reader, packets);
    packets.buffer = bufferOf(reader.bytes);
    const { topicStart, topicEnd } = fillWithBatch(batch, packets);
    batch.topic = this.router.topicOf(tenant, packets.buffer, topicStart, topicEnd);
    return batch.copyForLater();
  }
}

interface Waiting {
  readonly publication: Publication;
  readonly group: TopicGroup;
  readonly publisher: Source;
}

/** Returns the kind of member to which a message for an unordered group is offered first. */
function firstTakeOf({ group, kind }: Publication): number {
  return group?.take ?? (kind.isBacklog ? TAKE.IDLE : TAKE.WITH_CAPACITY);
}

/** Returns the key that identifies a message's publisher to the group. */
function sourceOf(publication: Publication, group: TopicGroup, publisher: Source): number {
  return publication.isRemote ? publication.group!.sourceKey : group.sourceOf(publisher);
}

/** Returns true if a destination must only name a persistent member, because the message must be stored once. */
function requestsName({ group, isRemote, qos, kind }: Publication, { isStored }: TopicGroup): boolean {
  if (group?.requestsName) return true;
  return !isRemote && isStored && (qos === 2 || (qos === 1 && kind.isRepeatedBySource));
}

function inboxOf(
  { ids, subscriber, group, qos, retainAsPublished }: Subscription,
  message: Publication,
): InboxTarget {
  return {
    clientId: subscriber.clientId,
    group: group!.key,
    draw: 0,
    qos: Math.min(message.qos, qos),
    retain: message.retain && retainAsPublished,
    ids: ids ?? NO_IDS,
    storedQueue: subscriber.storedQueue!,
  };
}

/** Returns the same status for each message. */
function allOf({ count }: Publication, status: Status): Status[] {
  return new Array<Status>(count).fill(status);
}

/** Returns a lasting copy of each message. */
function copiesOf(publication: Publication): Publication[] {
  return Array.from({ length: publication.count }, (_, at) => partOf(publication, at).copyForLater());
}

/** An offer to another shard. */
class OfferCall implements Call {
  private readonly shared: SharedRouter;
  private readonly publication: Publication;
  private readonly offer: Offer;
  private readonly publisher: Source;
  private readonly peer: number;

  constructor(shared: SharedRouter, publication: Publication, offer: Offer, publisher: Source, peer: number) {
    this.shared = shared;
    this.publication = publication;
    this.offer = offer;
    this.publisher = publisher;
    this.peer = peer;
  }

  onReply(status: Status, body: ByteReader): void {
    if (status === STATUS.NAMED)
      return this.shared.named(this.publication, this.offer.group, this.publisher, body);
    const statuses = readStatuses(body, this.publication.count, status);
    this.shared.onResponse(this.publication, this.offer.without(this.peer), this.publisher, statuses);
  }

  /** Treats the offer as refused, because the shard's members died with it. */
  onLost(): void {
    const { publication } = this;
    this.shared.onResponse(
      publication,
      this.offer.without(this.peer),
      this.publisher,
      allOf(publication, STATUS.GONE),
    );
  }
}

/** A message or a batch in a `HostOffer`. */
class Offered {
  readonly publication: Publication;
  /** Null once the publisher has been acknowledged without a reply. */
  readonly source: Source | null;
  readonly offer: Offer;

  constructor(publication: Publication, source: Source | null, offer: Offer) {
    this.publication = publication;
    this.source = source;
    this.offer = offer;
  }
}

/** The messages that are offered to another node in one frame. They have one group, and either all or none are moves. */
class HostOffer implements FrameCall {
  dueMs = 0;
  isDone = false;
  private readonly shared: SharedRouter;
  private offered: Offered[] = [];
  private count = 0;
  private readonly group: TopicGroup;
  private readonly isMove: boolean;
  private readonly peer: number;
  private rounds = 0;

  constructor(shared: SharedRouter, publication: Publication, offer: Offer, source: Source, peer: number) {
    this.shared = shared;
    this.group = offer.group;
    this.isMove = source.isMove;
    this.peer = peer;
    this.add(publication, source, offer);
  }

  add(publication: Publication, source: Source, offer: Offer): void {
    this.offered.push(new Offered(publication, source, offer));
    this.count += publication.count;
  }

  onReply(status: Status, body: ByteReader): void {
    if (status !== STATUS.NAMED) return this.end(readStatuses(body, this.count, status));
    const named = this.offered.splice(0);
    this.end([]);
    for (const { publication, source } of named) this.shared.named(publication, this.group, source!, body);
  }

  /** Ends the offer because the other node, or its thread, has died. */
  onLost(): void {
    const publications = this.offered.map(({ publication }) => publication);
    const statuses = publications.flatMap(one => allOf(one, this.presumedStatus(one)));
    for (const one of publications) if (this.presumedStatus(one) === STATUS.OK) one.misses++;
    this.shared.egress().countLost(statuses.filter(status => status === STATUS.OK).length);
    this.end(statuses);
  }

  /**
   * Returns the status to assume for a lost offer. A QoS 2 message is not offered again, because a member may have it,
   * unless the node was only asked to name a persistent member.
   */
  private presumedStatus({ qos }: Publication): Status {
    return qos < 2 || this.group.isStored ? STATUS.GONE : STATUS.OK;
  }

  private end(statuses: readonly Status[]): void {
    const { shared, peer } = this;
    shared.overduePeers.delete(peer);
    this.isDone = true;
    let place = 0;
    for (const { publication, source, offer } of this.offered.splice(0)) {
      const own = statuses.slice(place, (place += publication.count));
      if (source !== null) shared.onResponse(publication, offer.without(peer), source, own);
      else if (own[0] !== STATUS.OK && own[0] !== STATUS.UNAVAILABLE)
        shared.offerAgain(publication, offer.without(peer));
    }
  }

  expire(): void {
    if (this.isDone) return;
    this.shared.overduePeers.add(this.peer);
    if (this.isMove) return;
    if (this.group.isStored) return this.extendWait();
    this.isDone = true;
    const due = new Set(this.offered.filter(one => !dependsOnReply(one.publication, one.source!)));
    // The memory of a message is reused once it is acknowledged.
    this.offered = this.offered.flatMap(one =>
      due.has(one) ? copiesOf(one.publication).map(copy => new Offered(copy, null, one.offer)) : one,
    );
    for (const { publication, source } of due) {
      publication.misses++;
      source!.settle(publication);
    }
  }

  private extendWait(): void {
    const { shared } = this;
    if (++this.rounds < STORED_ROUNDS) return shared.egress().awaitResponse(this);
    this.isDone = true;
    for (const { publication, source, offer } of this.offered.splice(0)) {
      const others = (offer.isLast ? offer : offer.group.offer(TAKE.ANY)).without(this.peer);
      shared.onResponse(publication, others, source!, allOf(publication, STATUS.GONE));
    }
  }
}

/** Stands in for the source of an offer, and answers the offering shard when its messages are queued or stored. */
class OfferResponse extends Source {
  private readonly reply: FrameReply;

  /** The publication waits for one call of `settle` more than for its replies. */
  constructor(reply: FrameReply, publication: Publication, sourceKey: number) {
    super('', true, sourceKey);
    this.reply = reply;
    reply.last = publication;
    if (publication.count > 1) reply.statuses = new FrameStatuses();
    publication.waits++;
  }

  override settle(publication: Publication): void {
    super.settle(publication);
    if (publication.waits > 0) return;
    if (publication.wholeBatch === null) this.reply.onFinished(publication);
    else this.settle(publication.endSlice());
  }
}
