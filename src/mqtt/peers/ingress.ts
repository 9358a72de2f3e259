import { NO_BYTES } from '../../base/bytes.js';
import { STATUS } from '../../contract/contract.js';
import { writeTarget } from '../../contract/inbox-messages.js';
import { FrameStatuses, HostPublish } from '../../contract/remote.js';
import type { Outbox } from '../connection/outbox.js';
import { lengthen } from '../publish/burst.js';
import { Publication } from '../publish/publication.js';
import { Publisher } from '../publish/publisher.js';
import { statusOf } from '../publish/store-calls.js';
import type { Router } from '../routing/router.js';
import { roomForRemote } from '../session/publish-out.js';
import type { Tenant, Topic } from '../tenant.js';
import type { Remote } from './remote.js';

/** Sources of one link share so many queues. */
const SOURCE_QUEUES = 64;
/** What may wait of one link before it is read no further; it goes on at half of it. */
const PENDING_MAX = 16_384;
const PENDING_BYTES_MAX = 8 * 1024 * 1024;
/** Larger frames than a slab of the receive memory are copied on their own. */
const TAKEN_BYTES_MAX = 64 * 1024;

/** Messages that come by one link from a thread of another node. */
class IncomingLink {
  readonly peer: number;
  readonly sourceQueues: (SourceQueue | undefined)[] = [];
  pending = 0;
  pendingBytes = 0;
  isHeld = false;
  /** Most messages are of the same tenant as the one before. */
  tenant: Tenant | null = null;

  constructor(peer: number) {
    this.peer = peer;
  }

  get isFull(): boolean {
    return this.pending > PENDING_MAX || this.pendingBytes > PENDING_BYTES_MAX;
  }

  get hasRoom(): boolean {
    return this.pending * 2 <= PENDING_MAX && this.pendingBytes * 2 <= PENDING_BYTES_MAX;
  }
}

/**
 * The publishers behind one link whose source keys fall together: their messages are dispatched and answered in their
 * order. So a topic that has to be matched holds up a part of what comes by the link.
 */
class SourceQueue extends Publisher {
  readonly sourceKey = 0;
  readonly clientId = '';
  readonly supportsReasonCodes = true;
  private readonly ingress: Ingress;
  private readonly link: IncomingLink;
  private counted = 0;
  private countedBytes = 0;

  constructor(ingress: Ingress, link: IncomingLink, router: Router) {
    super(router);
    this.ingress = ingress;
    this.link = link;
  }

  protected acknowledge(publication: Publication): void {
    const { replyPeer, replyIncarnation, replyCall, replyStatuses } = publication;
    if (replyCall === 0 && replyStatuses === null) return;
    // No member of a shared group here: another node is asked.
    const isRefused = publication.take >= 0 && publication.failure === STATUS.LIMIT;
    const status = isRefused ? STATUS.LIMIT : statusOf(publication);
    if (replyCall === 0) return replyStatuses!.add(status, publication.count);
    const { caller } = this.router;
    if (caller.incarnationOf(replyPeer) !== replyIncarnation) return;
    const writer = caller.beginReply(replyCall, status);
    if (status === STATUS.NAMED) writeTarget(writer, publication.member!);
    else if (replyStatuses !== null) replyStatuses.write(writer);
    caller.send(replyPeer);
  }

  /** What waits here is counted at the link. */
  count(): void {
    const { link, pendingCount, pendingBytes } = this;
    link.pending += pendingCount - this.counted;
    link.pendingBytes += pendingBytes - this.countedBytes;
    this.counted = pendingCount;
    this.countedBytes = pendingBytes;
  }

  protected onPendingDecreased(): void {
    this.count();
    this.ingress.relieve(this.link);
  }

  /** The other node is told that the message failed. */
  onStoreLost(): void {}
}

/** Messages from other nodes, for the sessions of this one (egress.ts has the other end). */
export class Ingress {
  private readonly remote: Remote;
  private readonly router: Router;
  private readonly outbox: Outbox;
  private readonly wallMs: () => number;
  /** A ring to another thread of this node is full. */
  private readonly isCongested: () => boolean;
  private readonly links = new Map<number, IncomingLink>();
  private readonly held = new Set<IncomingLink>();
  private readonly view = new HostPublish();
  /** The frame at hand: who sent it, whether it wants an answer, for which shared group it is, and its bytes. */
  private readonly from = {
    peer: 0,
    incarnation: 0,
    callId: 0,
    group: null as string | null,
    statuses: null as FrameStatuses | null,
  };
  private copied = NO_BYTES;
  /** Filled anew for each message that need not wait. */
  private fast = new Publication();

  constructor(
    remote: Remote,
    router: Router,
    outbox: Outbox,
    wallMs: () => number,
    isCongested: () => boolean,
  ) {
    this.isCongested = isCongested;
    this.remote = remote;
    this.router = router;
    this.outbox = outbox;
    this.wallMs = wallMs;
  }

  /** Takes a HOST_PUBLISH; false if it is none, or not to its end. */
  onPublish(peer: number, callId: number, bytes: Buffer, start: number, end: number): boolean {
    const { view, from } = this;
    if (!view.read(bytes, start, end)) return false;
    let link = this.links.get(peer);
    if (link === undefined) this.links.set(peer, (link = new IncomingLink(peer)));
    const tenant = this.tenantOf(link, bytes);
    from.peer = peer;
    from.incarnation = callId === 0 ? 0 : this.router.caller.incarnationOf(peer);
    from.callId = callId;
    from.group = view.take < 0 ? null : bytes.toString('utf8', view.groupStart, view.groupEnd);
    from.statuses = null;
    const sourceQueue = (link.sourceQueues[view.source % SOURCE_QUEUES] ??= new SourceQueue(
      this,
      link,
      this.router,
    ));
    const isWhole = view.hasPackets
      ? this.takePackets(sourceQueue, tenant, bytes, end)
      : this.takeMessage(sourceQueue, tenant, bytes, end);
    if (link.isFull || this.isCongested()) this.hold(link);
    return isWhole;
  }

  private tenantOf(link: IncomingLink, bytes: Buffer): Tenant {
    const { tenantStart, tenantEnd } = this.view;
    const last = link.tenant;
    if (last !== null && last.nameBytes.length === tenantEnd - tenantStart) {
      const { nameBytes } = last;
      let at = 0;
      while (at < nameBytes.length && nameBytes[at] === bytes[tenantStart + at]) at++;
      if (at === nameBytes.length) return last;
    }
    return (link.tenant = this.router.tenant(bytes.toString('utf8', tenantStart, tenantEnd)));
  }

  private takeMessage(sourceQueue: SourceQueue, tenant: Tenant, bytes: Buffer, end: number): true {
    const { view } = this;
    const { propertiesStart, propertiesEnd } = view;
    const topic = this.router.topicOf(tenant, bytes, view.topicStart, view.topicEnd);
    const at = this.copy(bytes, propertiesStart, end);
    const publication = this.fill(topic);
    publication.propertiesStart = at;
    publication.propertiesEnd = publication.payloadStart = at + propertiesEnd - propertiesStart;
    publication.payloadEnd = at + end - propertiesStart;
    publication.passEnd = 0;
    publication.passIsV5 = true; // for all that is known
    this.submit(sourceQueue, publication);
    return true;
  }

  /** Messages of one publisher to one topic, which may go on in the bytes in which they came. */
  private takePackets(sourceQueue: SourceQueue, tenant: Tenant, bytes: Buffer, end: number): boolean {
    const { view, from } = this;
    const isEachTold = (from.group !== null || view.isV5) && from.callId !== 0;
    const shift = this.copy(bytes, view.packetStart, end) - view.packetStart;
    let topic: Topic | null = null;
    for (let start = view.packetStart; start < end; ) {
      let next = view.readPacket(bytes, start, end);
      if (next < 0) return false;
      topic ??= this.router.topicOf(tenant, bytes, view.topicStart, view.topicEnd);
      if (next < end && isEachTold) from.statuses ??= new FrameStatuses();
      const publication = this.fill(topic);
      publication.propertiesStart = publication.propertiesEnd = 0;
      publication.payloadStart = view.payloadStart + shift;
      publication.payloadEnd = publication.passEnd = next + shift;
      publication.passStart = start + shift;
      publication.passIsV5 = view.isV5;
      publication.passIdAt = view.qos === 0 ? 0 : view.topicEnd + shift;
      if (next < end && from.group === null && sourceQueue.dispatchesAtOnce(topic)) {
        lengthen(
          publication,
          end + shift,
          view.qos === 0 ? PENDING_MAX : roomForRemote(publication, end - start),
        );
        next = publication.passEnd - shift;
      }
      // Messages of a lane are done in their order: the last one answers for all.
      if (next < end) publication.replyCall = 0;
      this.submit(sourceQueue, publication);
      start = next;
    }
    return true;
  }

  /** Where the copy begins in `copied`: the frame is valid during the call only. */
  private copy(bytes: Buffer, start: number, end: number): number {
    const length = end - start;
    if (length === 0) this.copied = NO_BYTES;
    else if (length > TAKEN_BYTES_MAX) this.copied = Buffer.from(bytes.subarray(start, end));
    else {
      const { received } = this.outbox;
      const at = received.takePart(bytes, start, end);
      this.copied = received.bytes;
      return at;
    }
    return 0;
  }

  /** The message that `view` shows, less the places of its bytes in `copied`. */
  private fill(topic: Topic): Publication {
    const { view, from, copied, fast: publication } = this;
    publication.renew();
    publication.isRemote = true;
    publication.take = view.take;
    publication.will = view.will;
    publication.source = view.source;
    publication.onlyGroup = from.group;
    publication.replyPeer = from.peer;
    publication.replyIncarnation = from.incarnation;
    publication.replyCall = from.callId;
    publication.replyStatuses = from.statuses;
    // Most come in one frame: looking is cheaper than the write barrier of the garbage collector.
    if (publication.topic !== topic) publication.topic = topic;
    if (publication.topicBytes !== topic.topicBytes) publication.topicBytes = topic.topicBytes;
    publication.qos = view.qos;
    publication.retain = view.retain;
    publication.publishedAtMs = this.wallMs() - view.ageMs;
    publication.expirySeconds = view.expirySeconds;
    if (publication.buffer !== copied) publication.buffer = publication.properties = copied;
    return publication;
  }

  private submit(sourceQueue: SourceQueue, publication: Publication): void {
    if (!sourceQueue.submit(publication)) return;
    this.fast = new Publication();
    publication.holdIn(this.outbox.received);
    sourceQueue.count();
  }

  // -- reading held and released -----------------------------------------------------------------------------

  /** Whoever sends more than this node takes waits, as clients do. */
  private hold(link: IncomingLink): void {
    if (link.isHeld) return;
    link.isHeld = true;
    this.held.add(link);
    this.remote.hold(link.peer);
  }

  relieve(link: IncomingLink): void {
    if (!link.isHeld || !link.hasRoom || this.isCongested()) return;
    link.isHeld = false;
    this.held.delete(link);
    this.remote.release(link.peer);
  }

  /** The rings have room again. */
  onDrained(): void {
    for (const link of [...this.held]) this.relieve(link);
  }

  /** The thread at the other end is no more; what it had sent is still dispatched. */
  lose(peer: number): void {
    const link = this.links.get(peer);
    if (link === undefined) return;
    this.links.delete(peer);
    this.held.delete(link);
    link.isHeld = false;
  }
}
