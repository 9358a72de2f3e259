import type { ByteReader } from '../../base/bytes.js';
import { DROP, DROPS, SHARD_HOPS } from '../../base/metrics.js';
import { OP, STATUS } from '../../contract/contract.js';
import { isRemote } from '../../contract/hosts.js';
import { addressee, readTarget, writeTarget } from '../../contract/inbox-messages.js';
import { Message, readMessage } from '../../contract/message.js';
import { ASKS_NAME, readStatuses, TAKE } from '../../contract/remote.js';
import { OfferReader, writeOffer } from '../../contract/shard.js';
import type { Call } from '../peers/caller.js';
import type { FrameCall } from '../peers/egress.js';
import { Publication } from '../publish/publication.js';
import type { Source } from '../publish/publisher.js';
import { failureOf, statusOf } from '../publish/store-calls.js';
import { deliverOrQueue, deliverQos0 } from '../session/publish-out.js';
import type { InboxTarget, Subscription } from '../tenant.js';
import { tellFull } from './deliver.js';
import type { Router } from './router.js';
import type { LocalGroup, Offer, TopicGroup } from './shared-group.js';

/**
 * One member of a shared group for each message.
 *
 * Each publishing thread draws a thread of its node or another node by the number of live members; no thread is the
 * group's. On a thread the next member with room takes the message; another node draws one of its threads. Who has no
 * member with room says so and another is asked; when none has room, the first one queues it. Persistent members count as
 * live while they are online, and take QoS 1 and 2 through their inbox; when nobody is live, the range that stores them draws
 * one of them.
 *
 * What goes to another node travels in frames of many, as all messages do (peers/egress.ts). It is handed QoS 0 without being
 * asked for an answer. For QoS 1 and 2 its answer is waited for, for 750 ms at most: the publisher is answered then, and
 * what that node refuses later, or had when it went, is offered anew. Until it answers it gets no more (`late`).
 *
 * Where a group has persistent members, the publisher is not answered on trust: after three seconds others get the message. And
 * what is to come once (QoS 2, a will) only the publisher's thread stores, with its mark: other places name their member.
 *
 * In an ordered group (`$oshare`) the node is the one with the highest random weight for the client id and the nodes'
 * names, then the thread and the member: all nodes choose alike.
 */
export class SharedRouter {
  readonly router: Router;
  private readonly message = new Message();
  private readonly offered = new OfferReader();
  /** Other nodes that owe an answer for too long. */
  readonly late = new Set<number>();
  /** Messages of which the range draws the member. */
  private draws = 0;

  constructor(router: Router) {
    this.router = router;
  }

  deliver(publication: Publication, group: TopicGroup, publisher: Source): void {
    const { isRemote } = publication;
    const take = publication.take % ASKS_NAME;
    publication.receivers++;
    if (group.ordered) {
      const source = sourceOf(publication, group, publisher);
      const peer = group.pickForSource(source, this.router.links.node, isRemote);
      if (peer === undefined) this.deliverOffline(publication, group, publisher);
      else this.offer(publication, group.offer(TAKE.FOR_SOURCE), publisher, peer);
      return;
    }
    const asked = this.late.size === 0 || isRemote ? null : this.late;
    const peer = group.pick(asked, isRemote) ?? group.pick(null, isRemote);
    if (peer === undefined) this.deliverOffline(publication, group, publisher);
    else this.offer(publication, group.offer(take === TAKE.ANY ? take : TAKE.WITH_CAPACITY), publisher, peer);
  }

  /** Offers the message to the members in one place. */
  private offer(publication: Publication, offer: Offer, publisher: Source, peer: number): void {
    const { links } = this.router;
    if (isRemote(peer)) return this.offerHost(publication, offer, publisher, peer);
    const { group, take } = offer;
    const source = sourceOf(publication, group, publisher);
    if (peer !== links.shards[links.shard]) {
      const call = new OfferCall(this, publication, offer, publisher, peer);
      const asked = asksName(publication, group) ? take + ASKS_NAME : take;
      this.sendOffer(publication, group.key, source, peer, asked, call);
      publication.waits++;
      return;
    }
    const local = publication.topic!.tenant.groups.get(group.key);
    const member = local === undefined ? undefined : this.pick(local, publication.qos, source, take);
    if (member === undefined) this.refused(publication, offer.without(peer), publisher);
    else this.give(publication, publisher, member);
  }

  private offerHost(publication: Publication, offer: Offer, publisher: Source, peer: number): void {
    const egress = this.router.egress!;
    if (!egress.admits(peer, offer.isLast)) return this.refused(publication, offer.without(peer), publisher);
    const asks = publication.qos > 0;
    if (asks) publication.waits++;
    const names = asksName(publication, offer.group) && egress.knowsNames(peer);
    if (!names && egress.follow(publication, publisher, peer, offer, asks)) return;
    const call = asks ? new HostOffer(this, publication, offer, publisher, peer) : null;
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
    const message = publication.toMessage(this.message);
    const { name } = publication.topic!.tenant;
    writeOffer(caller.begin(OP.SHARD_SHARED, call), name, key, take, sourceKey, message);
    caller.send(peer);
    counters.values[SHARD_HOPS]! += 1;
  }

  /** What became of an offer, which goes to `others` if nobody took it. */
  answered(publication: Publication, others: Offer, publisher: Source, status: number): void {
    // A member took it, but its store cannot: unlike a place without members this is not for another to mend.
    if (status === STATUS.UNAVAILABLE || status === STATUS.FULL) publication.refuse(failureOf(status));
    else if (status === STATUS.NO_QUORUM) this.withoutMajority(publication, others.group, publisher);
    else if (status !== STATUS.OK) this.refused(publication, others, publisher);
    publisher.settle(publication);
  }

  /** Whoever cannot be told waits for the store here. */
  private withoutMajority(publication: Publication, group: TopicGroup, publisher: Source): void {
    if (publication.isRemote) publication.refuse(STATUS.NO_QUORUM);
    else if (publisher.supportsReasonCodes) publication.refuse(failureOf(STATUS.NO_QUORUM));
    else this.deliverOffline(publication, group, publisher);
  }

  /** The answer was NAMED. */
  named(publication: Publication, { key }: TopicGroup, publisher: Source, body: ByteReader): void {
    this.store(publication, publisher, { ...readTarget(body), group: key });
    publisher.settle(publication);
  }

  private store(publication: Publication, publisher: Source, member: InboxTarget): void {
    if (publication.take < ASKS_NAME) return this.router.insertShared(publication, publisher, member);
    member.inboxConsumer?.expectNamed();
    publication.member = member;
    publication.refuse(STATUS.NAMED);
  }

  /** A place had no member (with room): the next one is asked with `offer`, and in the end one that queues. */
  refused(publication: Publication, offer: Offer, publisher: Source): void {
    const { isRemote } = publication;
    const { group, isLast } = offer;
    const next = group.pick(offer.refused, isRemote);
    if (next !== undefined) this.offer(publication, offer, publisher, next);
    // Members went while the message was under way: each place was asked once more, and the offline ones are left.
    else if (isLast) this.deliverOffline(publication, group, publisher);
    else if (isRemote && publication.qos > 0) publication.refuse(STATUS.LIMIT);
    else this.offer(publication, group.offer(TAKE.ANY), publisher, group.pick(null, isRemote)!);
  }

  private deliverOffline(publication: Publication, group: TopicGroup, publisher: Source): void {
    if (publication.isRemote) publication.refuse(STATUS.LIMIT);
    else if (group.isStored && publication.qos > 0) {
      const source = sourceOf(publication, group, publisher);
      const draw = group.ordered ? source : (source + ++this.draws) >>> 0;
      this.router.insertShared(publication, publisher, addressee({ group: group.key, draw }));
    } else this.router.counters.values[DROPS + DROP.NO_RECEIVER]! += 1;
  }

  /** The publisher has its answer, and the node that had the message does not want it, or is gone: another member gets it. */
  offerAnew(publication: Publication, offer: Offer): void {
    const again = publication.again();
    again.topic = publication.topic;
    this.refused(again, offer, NOBODY);
  }

  private pick(group: LocalGroup, qos: number, sourceKey: number, take: number): Subscription | undefined {
    if (take === TAKE.FOR_SOURCE) return group.pickForSource(sourceKey);
    return take === TAKE.WITH_CAPACITY ? group.pickWithRoom(qos, this.router.wallMs()) : group.pickInTurn();
  }

  /** To a member on this shard. */
  private give(publication: Publication, publisher: Source, member: Subscription): void {
    const { session } = member;
    const effective = Math.min(publication.qos, member.qos);
    if (effective === 0) deliverQos0(session, publication, member);
    else if (session.inboxConsumer !== null)
      this.store(publication, publisher, inboxOf(member, effective, publication.retain));
    else if (!deliverOrQueue(session, publication, member, effective)) tellFull(publication, publisher);
  }

  /** Another shard offers a message to our members. */
  onOffer(peer: number, callId: number, reader: ByteReader): void {
    const incarnation = this.router.caller.incarnationOf(peer);
    const { tenant: name, key, take, source: sourceKey } = this.offered.over(reader);
    const tenant = this.router.tenant(name);
    const publication = Publication.of(readMessage(reader, this.message));
    const group = tenant.groups.get(key);
    const member =
      group === undefined ? undefined : this.pick(group, publication.qos, sourceKey, take % ASKS_NAME);
    if (member === undefined) {
      this.reply(peer, incarnation, callId, STATUS.LIMIT);
      return;
    }
    const bytes = publication.topicBytes;
    publication.take = take;
    publication.topic = this.router.topicOf(tenant, bytes, 0, bytes.length);
    const answer = new OfferAnswer(this, publication, peer, incarnation, callId, sourceKey);
    this.give(publication, answer, member);
    if (publication.waits > 0) return;
    const writer = this.router.caller.beginReply(callId, statusOf(publication));
    if (publication.member !== null) writeTarget(writer, publication.member);
    this.router.caller.send(peer);
  }

  reply(peer: number, incarnation: number, callId: number, status: number): void {
    this.router.caller.reply(peer, incarnation, callId, status);
  }
}

/** Who published a message. */
function sourceOf({ isRemote, source }: Publication, group: TopicGroup, publisher: Source): number {
  return isRemote ? source : group.sourceOf(publisher);
}

/** A message whose publisher has its answer already. */
const NOBODY: Source = {
  sourceKey: 0,
  clientId: '',
  attachment: 0,
  supportsReasonCodes: true,
  settle: publication => {
    publication.waits--;
  },
  onStoreLost: () => undefined,
};

function asksName({ isRemote, take, qos, will }: Publication, { isStored }: TopicGroup): boolean {
  return isRemote ? take >= ASKS_NAME : isStored && (qos === 2 || (qos === 1 && will !== 0));
}

function inboxOf(
  { ids, session, group, retainAsPublished }: Subscription,
  qos: number,
  isRetained: boolean,
): InboxTarget {
  const { clientId, inboxConsumer } = session;
  const retain = isRetained && retainAsPublished;
  return {
    clientId,
    group: group!.key,
    draw: 0,
    qos,
    retain,
    ids: ids ?? NO_IDS,
    inboxConsumer: inboxConsumer!,
  };
}

/** So many times the patience of peers/egress.ts a node has to answer for a group with persistent members. */
const STORED_ROUNDS = 4;
const NO_IDS: readonly number[] = [];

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

  onReply(status: number, body?: ByteReader): void {
    if (status === STATUS.NAMED)
      return this.shared.named(this.publication, this.offer.group, this.publisher, body!);
    const others = status === STATUS.OK ? this.offer : this.offer.without(this.peer);
    this.shared.answered(this.publication, others, this.publisher, status);
  }

  /** The shard died and its members with it. */
  onLost(): void {
    this.onReply(STATUS.GONE);
  }
}

/** Messages of one source that are offered to another node in one frame. */
class HostOffer implements FrameCall {
  dueMs = 0;
  isDone = false;
  private isExpired = false;
  private readonly shared: SharedRouter;
  private readonly publications: Publication[];
  private readonly offer: Offer;
  readonly source: Source;
  private readonly peer: number;
  private rounds = 0;

  constructor(shared: SharedRouter, publication: Publication, offer: Offer, source: Source, peer: number) {
    this.shared = shared;
    this.publications = [publication];
    this.offer = offer;
    this.source = source;
    this.peer = peer;
  }

  add(publication: Publication): void {
    this.publications.push(publication);
  }

  onReply(status: number, body: ByteReader): void {
    const { shared, offer, source, publications } = this;
    if (status !== STATUS.NAMED) return this.end(readStatuses(body, publications.length, status));
    const named = publications.splice(0);
    this.end([]);
    for (const publication of named) shared.named(publication, offer.group, source, body);
  }

  /** A thread there died, or the node. */
  onLost(): void {
    this.end(this.publications.map(publication => this.presume(publication)));
  }

  /** At QoS 2 a message is not given to another, since a member may have it; but a persistent one was only to be named. */
  private presume({ qos }: Publication): number {
    return qos < 2 || this.offer.group.isStored ? STATUS.GONE : STATUS.OK;
  }

  private end(statuses: readonly number[]): void {
    const { shared, source, isExpired } = this;
    shared.late.delete(this.peer);
    this.isDone = true;
    const others = this.offer.without(this.peer);
    for (const [at, publication] of this.publications.splice(0).entries()) {
      const status = statuses[at]!;
      if (!isExpired) shared.answered(publication, others, source, status);
      else if (status !== STATUS.OK && status !== STATUS.UNAVAILABLE) shared.offerAnew(publication, others);
    }
  }

  expire(): void {
    if (this.isDone) return;
    this.shared.late.add(this.peer);
    if (this.offer.group.isStored) return this.insist();
    // The link has the messages, and that has to do.
    this.isDone = this.isExpired = true;
    for (const publication of this.publications) this.source.settle(publication);
  }

  private insist(): void {
    const { shared, offer, source } = this;
    if (++this.rounds < STORED_ROUNDS) return shared.router.egress!.awaitAnswer(this);
    this.isDone = true;
    const others = (offer.isLast ? offer : offer.group.offer(TAKE.ANY)).without(this.peer);
    for (const publication of this.publications.splice(0))
      shared.answered(publication, others, source, STATUS.GONE);
  }
}

/** Stands for the source while an inbox of ours takes an offered message; then the offering shard is answered. */
class OfferAnswer implements Source {
  readonly clientId = '';
  readonly attachment = 0;
  readonly supportsReasonCodes = true;
  readonly sourceKey: number;
  private readonly shared: SharedRouter;
  private readonly publication: Publication;
  private readonly peer: number;
  private readonly incarnation: number;
  private readonly callId: number;

  constructor(
    shared: SharedRouter,
    publication: Publication,
    peer: number,
    incarnation: number,
    callId: number,
    sourceKey: number,
  ) {
    this.shared = shared;
    this.publication = publication;
    this.peer = peer;
    this.incarnation = incarnation;
    this.callId = callId;
    this.sourceKey = sourceKey;
  }

  settle(publication: Publication): void {
    publication.waits--;
    if (publication.waits > 0) return;
    this.shared.reply(this.peer, this.incarnation, this.callId, statusOf(this.publication));
  }

  onStoreLost(): void {}
}
