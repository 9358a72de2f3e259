import type { ByteReader } from '../../../common/base/bytes.js';
import { Fifo } from '../../../common/base/fifo.js';
import { hashText } from '../../../common/base/hash.js';
import { type CounterBlock, HOST_HOPS } from '../../../common/base/metrics.js';
import { OP, STATUS, type Status } from '../../../common/contract/contract.js';
import type { DropReason } from '../../../common/contract/drops.js';
import { WANTS } from '../../../common/contract/interest.js';
import {
  countWithoutReply,
  encodeTake,
  isPacket,
  readStatuses,
  TAKE,
  writeHostPublish,
} from '../../../common/contract/remote.js';
import type { Drops } from '../message/drops.js';
import { failureOf } from '../message/failure.js';
import { KIND } from '../message/kind.js';
import type { Publication } from '../message/publication.js';
import type { HostTarget } from '../message/receivers.js';
import type { Source } from '../message/source.js';
import type { Tenant } from '../message/tenant.js';
import type { Topic } from '../message/topic.js';
import type { Offer } from '../message/topic-group.js';
import type { Call, Caller } from '../peers/caller.js';
import type { Remote } from '../peers/remote.js';
import type { Router } from '../routing/router.js';

/** The WANTS bits that decide whether a node gets a message and must reply (contract/interest.ts). */
const { LIVE, QUEUED } = WANTS;

/**
 * The time for which another node's reply is awaited. The publisher is then acknowledged, because the link has the
 * message, unless its reason code depends on the reply.
 */
export const REPLY_TIMEOUT_MS = 750;
/** Publishers of QoS 0 no longer pause for a full link that has made no progress for this many tenths of a second. */
const STUCK_TICKS = 2;

/** The messages of one frame, whose reply is waited for until `dueMs`, by the monotonic clock. */
export interface FrameCall extends Call {
  /** True once the reply has arrived or is no longer awaited. */
  readonly isDone: boolean;
  dueMs: number;
  add(publication: Publication, source: Source, offer: Offer | null): void;
  expire(): void;
}

/** Describes the last frame sent to a node, so that matching messages can be appended to it. */
class OpenFrame {
  /** The link's id for the frame, or 0 if there is none. */
  id = 0;
  /** The result of `scopeOf`, or null if nothing may be appended. */
  scope: Tenant | Topic | null = null;
  /** The publisher of all packets, or null if the frame is shared. */
  source: Source | null = null;
  isV5 = false;
  /** The timestamp that the frame's messages share, or 0 if they need none. */
  stampMs = 0;
  offer: Offer | null = null;
  call: FrameCall | null = null;
}

/** A QoS 1 or 2 message that waits for a full link to drain. */
interface Waiting {
  readonly publication: Publication;
  readonly source: Source;
  readonly target: HostTarget;
}

/**
 * Sends messages to other nodes: one copy to each node with subscribers, which finds them itself (ingress.ts).
 *
 * The packets of a tenant's publishers share the last frame until the link has written it, and get one reply.
 *
 * If the link has capacity, the message is sent. If a subscriber there wants QoS 1 or 2, the node replies when it has
 * queued the message. If the link is full, the outcome depends on those subscribers:
 *
 * - If all want QoS 0, the message is sent, and the publisher's reading pauses for at most 200 ms. If the link has made
 *   no progress for that long, or holds twice its limit, the message needs the node's memory for bursts
 *   (connection/overflow-budget.ts). Without that it is dropped and counted.
 * - If one wants QoS 1 or 2, the message waits here in order, and `pendingPublishMax` eventually pauses its publisher.
 *
 * A reply is awaited for 750 ms after the link has taken the message. After that the message is lost only if this process
 * dies before the link has delivered it, or if the link is given up (links/links.ts). The messages of such a link are counted
 * as dropped, although some may have arrived, and so are later ones, for which nobody waits. A node that has not replied
 * never counts as having taken a message, so a publisher with reason codes waits on if that node is its only receiver.
 *
 * If the receiving thread dies, its unanswered QoS 1 messages are resent. QoS 2 messages are not, because they must not
 * arrive twice.
 */
export class Egress {
  /** True if the current input went to a full link, so that its source must be paused. */
  hitFullLink = false;
  /** The nodes whose process keeps standing still (ops/serving). They are treated like late ones. */
  slowPeers: readonly number[] = [];
  private readonly remote: Remote;
  private readonly caller: Caller;
  private readonly counters: CounterBlock;
  private readonly drops: Drops;
  private readonly clusterMs: () => number;
  private readonly monotonicMs: () => number;
  private readonly mayOverflow: (peer: number) => boolean;
  /** The last frame to each peer since the last flush. */
  private readonly frames = new Map<number, OpenFrame>();
  /** The messages that wait for a full link, by peer. A peer without any has no entry. */
  private readonly waiting = new Map<number, Waiting[]>();
  /** The calls with a reply time-out, in the order in which they were sent. */
  private readonly timedCalls = new Fifo<FrameCall>();

  constructor(
    remote: Remote,
    { caller, counters }: Pick<Router, 'caller' | 'counters'>,
    drops: Drops,
    clusterMs: () => number,
    monotonicMs: () => number,
    mayOverflow: (peer: number) => boolean,
  ) {
    this.remote = remote;
    this.mayOverflow = mayOverflow;
    this.caller = caller;
    this.counters = counters;
    this.drops = drops;
    this.clusterMs = clusterMs;
    this.monotonicMs = monotonicMs;
  }

  /** Sends a message to all nodes that want its topic, and counts the awaited replies in `waits`. */
  forward(publication: Publication, source: Source): void {
    const { hosts, groups } = publication.topic!.receivers;
    // Subscribers at QoS 0 need no reply, unless the publisher's reason code may depend on them.
    const asksAll =
      publication.qos > 0 && source.isToldOfMisses && (publication.waits > 0 || !publication.isWhollyTaken);
    for (const { wants } of hosts) if (publication.qos === 0 || (wants & LIVE) !== 0) publication.receivers++;
    let isWritten = false;
    for (const target of hosts) {
      const { peer } = target;
      // Stored sessions on that node get the message from their inbox instead.
      if (publication.qos > 0 && (target.wants & LIVE) === 0) continue;
      if (!this.remote.has(peer)) {
        this.drop('link_lost', publication, source);
        continue;
      }
      const isQueued = publication.qos > 0 && (target.wants & QUEUED) !== 0;
      const isFull = this.remote.congested(peer);
      if (isQueued && (isFull || this.waiting.has(peer))) {
        publication.waits++;
        this.wait(publication, source, target);
        continue;
      }
      if (isFull && !this.admitsQos0(peer)) {
        this.drop('link_congested', publication, source);
        continue;
      }
      // The wait for a node that is already late would only end in its time-out.
      const isAsked = isQueued || asksAll;
      const isLate = isAsked && (this.remote.isLate(peer) || this.slowPeers.includes(peer));
      const needsReply = isLate ? groups.length === 0 && dependsOnReply(publication, source) : isAsked;
      if (needsReply) publication.waits++;
      else if (isLate) publication.misses++;
      if (this.appendToFrame(publication, source, peer, null, needsReply)) continue;
      const call = needsReply ? this.callFor(publication, source, target) : null;
      if (isWritten) this.caller.repeat(call);
      else this.write(publication, source, null, call);
      isWritten = true;
      this.send(publication, source, peer, null, call);
    }
  }

  /** Appends the message to the last frame to a node. Returns false if the message needs its own frame. */
  appendToFrame(
    publication: Publication,
    source: Source,
    peer: number,
    offer: Offer | null,
    needsReply: boolean,
  ): boolean {
    const frame = this.frames.get(peer);
    if (frame === undefined || frame.scope === null || frame.isV5 !== publication.passIsV5) return false;
    if (frame.offer?.group !== offer?.group || frame.offer?.take !== offer?.take) return false;
    const { call } = frame;
    if (needsReply !== (call !== null) || call?.isDone || frame.stampMs !== stampOf(publication, offer))
      return false;
    if (frame.scope !== scopeOf(publication, source, offer) || (frame.source ?? source) !== source)
      return false;
    const { buffer, passStart, passEnd } = publication;
    if (!this.remote.extend(peer, frame.id, buffer, passStart, passEnd)) return false;
    call?.add(publication, source, offer);
    this.counters.values[HOST_HOPS]! += publication.count;
    return true;
  }

  private write(
    publication: Publication,
    source: Source,
    offer: Offer | null,
    call: Call | null,
    requestsName = false,
  ): void {
    const isBatch = publication.count > 1 || (!requestsName && mayShareFrame(publication, source, offer));
    const writer = this.caller.begin(isBatch ? OP.HOST_BATCH : OP.HOST_PUBLISH, call);
    const { tenant } = publication.topic!;
    const group = requestsName ? { keyBytes: offer!.keyBytes, take: encodeTake(offer!.take, true) } : offer;
    const deduplicationId = offer === null ? publication.deduplicationId : 0;
    const isStamped = stampOf(publication, offer) !== 0;
    writeHostPublish(
      writer,
      tenant.nameBytes,
      orderKeyOf(tenant, source, offer),
      this.clusterMs(),
      publication,
      group,
      deduplicationId,
      isStamped,
      isBatch,
      !publication.retain || isStatus(publication, source),
    );
  }

  /** Sends the frame that `write` has prepared, and remembers it so that later messages can be appended. */
  private send(
    publication: Publication,
    source: Source,
    peer: number,
    offer: Offer | null,
    call: FrameCall | null,
  ): void {
    this.caller.send(peer);
    this.counters.values[HOST_HOPS]! += publication.count;
    let frame = this.frames.get(peer);
    if (frame === undefined) this.frames.set(peer, (frame = new OpenFrame()));
    frame.id = this.remote.lastFrame(peer);
    frame.scope = scopeOf(publication, source, offer);
    frame.source = frame.scope === publication.topic ? source : null;
    frame.isV5 = publication.passIsV5;
    frame.stampMs = stampOf(publication, offer);
    frame.offer = offer;
    frame.call = call;
  }

  /**
   * Returns whether the link to a node can take a shared-group offer. A full link takes it only if `isLast` says that
   * no other destination can.
   */
  admits(peer: number, isLast: boolean, qos: number): boolean {
    if (!this.remote.has(peer)) return false;
    if (!this.remote.congested(peer)) return true;
    if (!isLast) return false;
    if (this.remote.overfull(peer)) return qos === 0 && this.admitsQos0(peer);
    this.hitFullLink = true;
    return true;
  }

  /** Returns whether a node exists and its link is full. */
  isFull(peer: number): boolean {
    return this.remote.has(peer) && this.remote.congested(peer);
  }

  /** Offers a message to a shared group's members on another node; `call` is null where no reply is wanted. */
  offer(
    publication: Publication,
    source: Source,
    peer: number,
    offer: Offer,
    call: FrameCall | null,
    requestsName: boolean,
  ): void {
    this.write(publication, source, offer, call, requestsName);
    if (call !== null) this.awaitResponse(call);
    this.send(publication, source, peer, offer, call);
    if (requestsName) this.frames.get(peer)!.scope = null;
  }

  /** Sends a stored status to one node, and awaits no reply. */
  resend(status: Publication, tenant: string, peer: number): void {
    const writer = this.caller.begin(OP.HOST_PUBLISH, null);
    writeHostPublish(
      writer,
      Buffer.from(tenant),
      0,
      this.clusterMs(),
      status,
      null,
      status.deduplicationId,
      true,
    );
    this.caller.send(peer);
    this.counters.values[HOST_HOPS]! += 1;
  }

  /** Starts the reply time-out, after which `call.expire` is called. */
  awaitResponse(call: FrameCall): void {
    call.dueMs = this.monotonicMs() + REPLY_TIMEOUT_MS;
    this.timedCalls.push(call);
  }

  /** Returns whether a QoS 0 message may be added to a full link. */
  private admitsQos0(peer: number): boolean {
    const isStuck = this.remote.stuckTicks(peer) >= STUCK_TICKS;
    if ((isStuck || this.remote.overfull(peer)) && !this.mayOverflow(peer)) return false;
    if (!isStuck) this.hitFullLink = true;
    return true;
  }

  private wait(publication: Publication, source: Source, target: HostTarget): void {
    const queue = this.waiting.get(target.peer);
    const entry = { publication, source, target };
    if (queue === undefined) this.waiting.set(target.peer, [entry]);
    else queue.push(entry);
  }

  private callFor(publication: Publication, source: Source, target: HostTarget): HostCall {
    const call = new HostCall(this, publication, source, target, this.monotonicMs() + REPLY_TIMEOUT_MS);
    this.timedCalls.push(call);
    return call;
  }

  /** Sends the waiting messages after the link to `peer` has drained or has been replaced. */
  onDrained(peer: number): void {
    const queue = this.waiting.get(peer);
    if (queue === undefined) return;
    this.waiting.delete(peer);
    let sent = 0;
    while (sent < queue.length && !this.remote.congested(peer)) this.sendWaiting(queue[sent++]!);
    if (sent < queue.length) this.waiting.set(peer, queue.slice(sent));
  }

  private sendWaiting({ publication, source, target }: Waiting): void {
    const { peer } = target;
    if (this.appendToFrame(publication, source, peer, null, true)) return;
    const call = this.callFor(publication, source, target);
    this.write(publication, source, null, call);
    this.send(publication, source, peer, null, call);
  }

  /**
   * Handles a message whose receiving node or thread died before replying. Only QoS 1 is resent, and only to a node
   * that still exists.
   */
  onLost(publication: Publication, source: Source, target: HostTarget): void {
    if (publication.qos === 1 && this.remote.has(target.peer))
      return this.sendWaiting({ publication, source, target });
    this.drop('link_lost', publication, source);
    source.settle(publication);
  }

  private drop(reason: DropReason, publication: Publication, source: Source): void {
    publication.misses++;
    this.drops.drop(reason, publication, source);
  }

  countLost(messages: number): void {
    this.drops.count('link_lost', messages);
  }

  /** Handles a frame of a discarded link. Messages that await a reply are left to their calls. */
  onDiscarded(bytes: Buffer, start: number, end: number): void {
    if (bytes[start] === OP.HOST_PUBLISH || bytes[start] === OP.HOST_BATCH)
      this.countLost(countWithoutReply(bytes, start, end));
  }

  /** Returns the peers that were sent a message since the last call. */
  takeUsedLinks(): number[] {
    const peers = [...this.frames.keys()];
    this.frames.clear();
    return peers;
  }

  /** Stops waiting for a node that has left the cluster or was given up. */
  lose(peer: number): void {
    this.frames.delete(peer);
    const queue = this.waiting.get(peer) ?? [];
    this.waiting.delete(peer);
    for (const { publication, source, target } of queue) this.onLost(publication, source, target);
  }

  tick(): void {
    const { timedCalls } = this;
    const nowMs = this.monotonicMs();
    while (timedCalls.length > 0) {
      const { isDone, dueMs } = timedCalls.at(0)!;
      if (!isDone && dueMs > nowMs) break;
      timedCalls.shift()!.expire();
    }
  }
}

function isStatus({ retain, kind, topicBytes }: Publication, source: Source): boolean {
  return retain && (kind.isWill || source.isStatusTopic(topicBytes, 0, topicBytes.length));
}

/**
 * Returns true for packets that fit into a HOST_BATCH, and whose receiver need not know their publisher. It may handle them as
 * one batch, so the limits of session/batching.ts apply.
 */
function mayShareFrame(publication: Publication, source: Source, offer: Offer | null): boolean {
  const { passEnd, qos, kind, expirySeconds, origin, topic } = publication;
  if (passEnd === 0 || kind !== KIND.CLIENT || expirySeconds >= 0 || origin !== null || topic!.isSpecial)
    return false;
  if (publication.deduplicationId !== 0 || source.isMove || isStatus(publication, source)) return false;
  return (
    offer === null ||
    (qos > 0 && !offer.group.ordered && (offer.take === TAKE.WITH_CAPACITY || offer.take === TAKE.ANY))
  );
}

/** Returns what the packets of one frame have in common: their tenant, or else their topic and their publisher. */
function scopeOf(publication: Publication, source: Source, offer: Offer | null): OpenFrame['scope'] {
  if (mayShareFrame(publication, source, offer)) return publication.topic!.tenant;
  return publication.count === 1 && isPacket(publication) ? publication.topic : null;
}

/**
 * The receiver handles and answers the frames of each key in order, so a publisher's shared frames and its own have the same
 * key. Each group has another one, because its members may wait for a store. An ordered group chooses its member by the key.
 */
function orderKeyOf({ hash }: Tenant, source: Source, offer: Offer | null): number {
  if (offer === null) return hash >>> 0;
  return offer.group.ordered ? offer.group.sourceOf(source) : hashText(offer.group.key, hash) >>> 0;
}

/**
 * Returns the time of a message's arrival if the message expires, or if a session may get another copy of it,
 * stored or retained. Otherwise it returns 0.
 */
function stampOf(
  { qos, retain, topic, publishedAtMs, expirySeconds }: Publication,
  offer: Offer | null,
): number {
  if (expirySeconds > 0 || retain) return publishedAtMs;
  const isQueued = topic!.receivers.spans !== null && (qos > 0 || topic!.tenant.queuesQos0);
  return offer === null && isQueued ? publishedAtMs : 0;
}

/** Returns true if a publisher is told whether its message was taken, and only one receiver is left that can have taken it. */
export function dependsOnReply(publication: Publication, source: Source): boolean {
  const { receivers, misses, topic, wholeBatch } = publication;
  if (wholeBatch !== null) return dependsOnReply(wholeBatch, source);
  return source.isToldOfMisses && receivers - misses === 1 && topic!.receivers.spans === null;
}

/** A message or a batch that begins at `place` of its frame. */
class Carried {
  readonly publication: Publication;
  readonly source: Source;
  readonly place: number;

  constructor(publication: Publication, source: Source, place: number) {
    this.publication = publication;
    this.source = source;
    this.place = place;
  }
}

/** Awaits another node's reply that its connected sessions have the messages of one frame. */
class HostCall implements FrameCall {
  dueMs: number;
  isDone = false;
  private waiting: Carried[] = [];
  private count = 0;
  /** The number of messages that were acknowledged without a reply. */
  private expired = 0;
  private readonly target: HostTarget;
  private readonly egress: Egress;

  constructor(egress: Egress, publication: Publication, source: Source, target: HostTarget, dueMs: number) {
    this.egress = egress;
    this.target = target;
    this.dueMs = dueMs;
    this.add(publication, source);
  }

  add(publication: Publication, source: Source): void {
    this.waiting.push(new Carried(publication, source, this.count));
    this.count += publication.count;
  }

  onReply(status: Status, body: ByteReader): void {
    const waiting = this.end();
    if (status !== STATUS.OK || body.remaining > 0) {
      const untaken = new Set<number>();
      const statuses = readStatuses(body, this.count, status, untaken);
      for (const { publication, place } of waiting)
        for (let at = 0; at < publication.count; at++) {
          const one = statuses[place + at]!;
          if (one === STATUS.FULL) publication.refuseForFullQueue(at);
          else if (one !== STATUS.OK) publication.refuse(failureOf(one));
          else if (untaken.has(place + at)) publication.miss(at);
        }
    }
    for (const { publication, source } of waiting) source.settle(publication);
  }

  onLost(): void {
    this.egress.countLost(this.expired);
    for (const { publication, source } of this.end()) this.egress.onLost(publication, source, this.target);
  }

  /** Acknowledges the messages that need no reply, because the time-out has passed. */
  expire(): void {
    if (this.isDone) return;
    const { due = [], kept = [] } = Object.groupBy(this.waiting, ({ publication, source }) =>
      dependsOnReply(publication, source) ? 'kept' : 'due',
    );
    this.waiting = kept;
    this.isDone = kept.length === 0;
    if (!this.isDone) this.egress.awaitResponse(this);
    for (const { publication, source } of due) {
      publication.misses++;
      this.expired += publication.count;
      source.settle(publication);
    }
  }

  /** Ends the call and returns the messages that were waiting for it. */
  private end(): Carried[] {
    const { waiting } = this;
    this.isDone = true;
    this.waiting = [];
    return waiting;
  }
}
