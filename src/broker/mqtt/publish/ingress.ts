import { NO_BYTES } from '../../../common/base/bytes.js';
import { duplicate } from '../../../common/base/word-copy.js';
import { FrameStatuses, HostPublish } from '../../../common/contract/remote.js';
import type { ReceiveMemory } from '../../transport/receive-memory.js';
import type { Dispatcher } from '../dispatch/dispatcher.js';
import { FrameReply } from '../dispatch/frame-reply.js';
import { type BatchRule, extendBatch, UNMIXED_PACKETS } from '../message/batch.js';
import { GroupRequest } from '../message/group-request.js';
import { Publication } from '../message/publication.js';
import type { Tenant } from '../message/tenant.js';
import type { Topic } from '../message/topic.js';
import type { Remote } from '../peers/remote.js';
import type { Router } from '../routing/router.js';
import { Publisher } from './publisher.js';
import { Step } from './step.js';

/** The sources of one link are hashed onto this many queues. */
const SOURCE_QUEUES = 64;
/** Reading from a link pauses above this many pending messages or bytes, and resumes at half of both. */
const PENDING_MAX = 16_384; // @tiny 2 16
const PENDING_BYTES_MAX = 8 * 1024 * 1024; // @tiny 1024 16384
/** A larger frame is copied into its own buffer instead of the receive memory. */
const TAKEN_BYTES_MAX = 64 * 1024; // @tiny 128 1024
/** A link that makes no progress is given up well before this time (links/links.ts). */
const TRANSIT_SECONDS_MAX = 60;

/** The state of one link from a thread of another node. */
class IncomingLink {
  readonly peer: number;
  readonly sourceQueues: (SourceQueue | undefined)[] = [];
  pending = 0;
  pendingBytes = 0;
  isHeld = false;
  /** The tenant of the last frame, which the next frame usually shares. */
  tenant: Tenant | null = null;

  constructor(peer: number) {
    this.peer = peer;
  }

  get isFull(): boolean {
    return this.pending > PENDING_MAX || this.pendingBytes > PENDING_BYTES_MAX;
  }

  get hasCapacity(): boolean {
    return this.pending * 2 <= PENDING_MAX && this.pendingBytes * 2 <= PENDING_BYTES_MAX;
  }
}

/**
 * Orders the messages on one link whose keys hash to the same queue (egress.ts). A topic that must be matched first
 * therefore delays only its tenant or its group, and those that share their queue.
 */
class SourceQueue extends Publisher {
  private readonly ingress: Ingress;
  private readonly link: IncomingLink;
  private counted = 0;
  private countedBytes = 0;

  constructor(ingress: Ingress, link: IncomingLink, dispatcher: Dispatcher) {
    super(dispatcher);
    this.ingress = ingress;
    this.link = link;
  }

  protected acknowledge(publication: Publication): void {
    publication.reply?.onFinished(publication);
  }

  /** Updates the link's totals with this queue's pending messages. */
  count(): void {
    const { link, pendingCount, pendingBytes } = this;
    link.pending += pendingCount - this.counted;
    link.pendingBytes += pendingBytes - this.countedBytes;
    this.counted = pendingCount;
    this.countedBytes = pendingBytes;
  }

  protected override onPendingDecreased(): void {
    this.count();
    this.ingress.onPendingDecreased(this.link);
  }
}

/** Holds up a queue until another one has dispatched its messages. */
class Barrier extends Step {
  readonly begin: () => void;

  constructor(queue: SourceQueue, earlier: SourceQueue) {
    super();
    this.begin = () => earlier.whenDispatched(() => queue.end(this));
  }
}

/** Delivers messages from other nodes to the sessions of this node. egress.ts is the sending side. */
export class Ingress implements BatchRule {
  private readonly remote: Remote;
  private readonly dispatcher: Dispatcher;
  private readonly router: Router;
  private readonly memory: ReceiveMemory;
  private readonly clusterMs: () => number;
  /** Returns whether a ring to another thread of this node is full. */
  private readonly isCongested: () => boolean;
  private readonly links = new Map<number, IncomingLink>();
  private readonly held = new Set<IncomingLink>();
  /** The links that have ended while some of their messages are pending. */
  private readonly lost = new Set<IncomingLink>();
  private readonly view = new HostPublish();
  /** The current frame's reply and shared group, if it has them, and its bytes. */
  private reply: FrameReply | null = null;
  private group: GroupRequest | null = null;
  private copied = NO_BYTES;
  /** The object that is refilled for each message, as long as no message has to wait. */
  private reusablePublication = new Publication();

  constructor(remote: Remote, dispatcher: Dispatcher, memory: ReceiveMemory, isCongested: () => boolean) {
    this.isCongested = isCongested;
    this.remote = remote;
    this.dispatcher = dispatcher;
    this.router = dispatcher.router;
    this.memory = memory;
    this.clusterMs = dispatcher.clusterMs;
  }

  /** Handles HOST_PUBLISH or HOST_BATCH. Returns false if the frame, or a packet in it, is malformed. */
  onPublish(peer: number, callId: number, bytes: Buffer, start: number, end: number): boolean {
    const { view } = this;
    if (!view.read(bytes, start, end)) return false;
    let link = this.links.get(peer);
    if (link === undefined) this.links.set(peer, (link = new IncomingLink(peer)));
    const tenant = this.tenantOf(link, bytes);
    this.reply = callId === 0 ? null : new FrameReply(this.router.caller, peer, callId);
    this.group =
      view.take < 0
        ? null
        : GroupRequest.ofOffer(
            bytes.toString('utf8', view.groupStart, view.groupEnd),
            view.take,
            view.source,
          );
    const index = view.source % SOURCE_QUEUES;
    const sourceQueue = (link.sourceQueues[index] ??= this.openQueue(link, index));
    const isWhole = view.hasPackets
      ? this.takePackets(sourceQueue, tenant, bytes, end)
      : this.takeMessage(sourceQueue, tenant, bytes, end);
    if (link.isFull || this.isCongested()) this.hold(link);
    return isWhole;
  }

  /** A publisher may continue on a new link, even under another peer number, and must not overtake its messages of a lost one. */
  private openQueue(link: IncomingLink, index: number): SourceQueue {
    const queue = new SourceQueue(this, link, this.dispatcher);
    for (const { sourceQueues } of this.lost) {
      const earlier = sourceQueues[index];
      if (earlier !== undefined) queue.submitStep(new Barrier(queue, earlier));
    }
    return queue;
  }

  private tenantOf(link: IncomingLink, bytes: Buffer): Tenant {
    const { tenantStart, tenantEnd } = this.view;
    const last = link.tenant;
    if (last !== null && !last.isReleased && last.nameBytes.length === tenantEnd - tenantStart) {
      const { nameBytes } = last;
      let at = 0;
      while (at < nameBytes.length && nameBytes[at] === bytes[tenantStart + at]) at++;
      if (at === nameBytes.length) return last;
    }
    return (link.tenant = this.router.tenant(bytes.toString('utf8', tenantStart, tenantEnd)));
  }

  private takeMessage(sourceQueue: SourceQueue, tenant: Tenant, bytes: Buffer, end: number): true {
    const { view } = this;
    const { originStart, propertiesStart, propertiesEnd } = view;
    const topic = this.router.topicOf(tenant, bytes, view.topicStart, view.topicEnd);
    const at = this.copy(bytes, propertiesStart, end);
    const publication = this.fill(topic);
    publication.propertiesStart = at;
    publication.propertiesEnd = publication.payloadStart = at + propertiesEnd - propertiesStart;
    publication.payloadEnd = at + end - propertiesStart;
    if (originStart < propertiesStart)
      publication.origin = Buffer.from(bytes.subarray(originStart, propertiesStart));
    publication.passEnd = 0;
    publication.passIsV5 = true; // The version is unknown, so the publisher is assumed to take reason codes.
    this.submit(sourceQueue, publication, true);
    return true;
  }

  /** Submits the packets of a frame, which may be passed on in their received bytes. */
  private takePackets(sourceQueue: SourceQueue, tenant: Tenant, bytes: Buffer, end: number): boolean {
    const { view, reply, group, router } = this;
    const { isBatch, originStart, packetStart } = view;
    const needsStatusEach = reply !== null && (group !== null || view.isV5);
    const origin =
      isBatch && originStart < packetStart ? Buffer.from(bytes.subarray(originStart, packetStart)) : null;
    const shift = this.copy(bytes, packetStart, end) - packetStart;
    let topic: Topic | null = null;
    let unmixedPackets = 0;
    for (let start = packetStart; start < end;) {
      let next = view.readPacket(bytes, start, end);
      if (next < 0) return false;
      if (topic === null || isBatch) topic = router.topicOf(tenant, bytes, view.topicStart, view.topicEnd);
      if (next < end && needsStatusEach) reply.statuses ??= new FrameStatuses();
      const publication = this.fill(topic);
      publication.origin = origin;
      publication.propertiesStart = view.propertiesStart + shift;
      publication.propertiesEnd = publication.payloadStart = view.payloadStart + shift;
      publication.payloadEnd = publication.passEnd = next + shift;
      publication.passStart = start + shift;
      publication.passIsV5 = view.isV5;
      publication.passIdAt = view.qos === 0 ? 0 : view.topicEnd + shift;
      if (next < end && view.qos < 2 && (isBatch || group === null) && sourceQueue.dispatchesAtOnce(topic)) {
        const mayMix = isBatch && unmixedPackets-- <= 0;
        router.sameReceivers.begin(topic, false);
        extendBatch(publication, end + shift, PENDING_MAX, mayMix ? this : null);
        router.sameReceivers.end();
        if (mayMix && publication.count === 1 && group === null) unmixedPackets = UNMIXED_PACKETS;
        next = publication.passEnd - shift;
      }
      this.submit(sourceQueue, publication, next === end);
      start = next;
    }
    return true;
  }

  /** The topics of a batch may have different subscribers on this node. Those of an offer all match its group. */
  takesTopic(bytes: Buffer, start: number, end: number): boolean {
    return this.group !== null || this.router.sameReceivers.has(bytes, start, end);
  }

  /** Copies part of the frame into `copied` and returns its offset, because the frame is valid during the call only. */
  private copy(bytes: Buffer, start: number, end: number): number {
    const length = end - start;
    if (length === 0) this.copied = NO_BYTES;
    else if (length > TAKEN_BYTES_MAX) this.copied = duplicate(bytes.subarray(start, end));
    else {
      const at = this.memory.takePart(bytes, start, end);
      this.copied = this.memory.bytes;
      return at;
    }
    return 0;
  }

  /** Fills the reusable publication from `view`, except for the offsets of its bytes in `copied`. */
  private fill(topic: Topic): Publication {
    const { view, copied, reusablePublication: publication } = this;
    publication.reset();
    publication.isRemote = true;
    publication.deduplicationId = view.deduplicationId;
    if (this.group !== null) publication.addressTo(this.group);
    publication.reply = this.reply;
    // These references rarely change, and comparing is cheaper than the garbage collector's write barrier.
    if (publication.topic !== topic) publication.topic = topic;
    if (publication.topicBytes !== topic.topicBytes) publication.topicBytes = topic.topicBytes;
    publication.qos = view.qos;
    publication.retain = view.retain;
    publication.publishedAtMs = this.clusterMs() - view.ageMs;
    publication.expirySeconds = view.expirySeconds;
    if (view.stampMs !== 0) adoptStamp(publication, view.stampMs);
    if (publication.buffer !== copied) publication.buffer = publication.properties = copied;
    return publication;
  }

  private submit(sourceQueue: SourceQueue, publication: Publication, isLast: boolean): void {
    if (publication.retain && this.view.mayBeStatus && this.group === null)
      this.router.retainedPrefixes?.addStatus(publication.topic!.tenant.name, publication.topicBytes);
    if (isLast && this.reply !== null) this.reply.last = publication;
    if (!sourceQueue.submit(publication)) return;
    this.reusablePublication = new Publication();
    publication.holdIn(this.memory);
    sourceQueue.count();
  }

  compactPending(): void {
    for (const { pending, sourceQueues } of this.links.values())
      if (pending > 0) for (const queue of sourceQueues) queue?.compactPending();
  }

  /** Returns the queues in which messages from this peer may wait. */
  sourcesOf(peer: number): Publisher[] {
    return this.links.get(peer)?.sourceQueues.filter(queue => queue !== undefined) ?? [];
  }

  // -- pausing and resuming links ----------------------------------------------------------------------------

  /** Pauses a link that sends faster than this node can deliver, just as a client would be paused. */
  private hold(link: IncomingLink): void {
    if (link.isHeld) return;
    link.isHeld = true;
    this.held.add(link);
    this.remote.hold(link.peer);
  }

  onPendingDecreased(link: IncomingLink): void {
    if (link.pending === 0 && this.lost.size > 0) this.lost.delete(link);
    this.resumeIfDrained(link);
  }

  private resumeIfDrained(link: IncomingLink): void {
    if (!link.isHeld || !link.hasCapacity || this.isCongested()) return;
    link.isHeld = false;
    this.held.delete(link);
    this.remote.release(link.peer);
  }

  /** Resumes the paused links after the rings have drained. */
  onDrained(): void {
    for (const link of [...this.held]) this.resumeIfDrained(link);
  }

  /** Forgets the link of a thread that has died. The messages that it had sent are still dispatched. */
  lose(peer: number): void {
    const link = this.links.get(peer);
    if (link === undefined) return;
    this.links.delete(peer);
    if (link.pending > 0) this.lost.add(link);
    this.held.delete(link);
    link.isHeld = false;
  }
}

/**
 * Dates a message by its own broker's clock, so that its time on the link counts. Cluster time can differ
 * between nodes for a moment, as when two clusters join. A difference that no link explains therefore does not
 * shorten the lifetime.
 */
function adoptStamp(publication: Publication, stampMs: number): void {
  const behindSeconds = Math.round((publication.publishedAtMs - stampMs) / 1000);
  publication.publishedAtMs = stampMs;
  if (publication.expirySeconds > 0 && behindSeconds > TRANSIT_SECONDS_MAX)
    publication.expirySeconds = Math.min(0xffff_ffff, publication.expirySeconds + behindSeconds);
}
