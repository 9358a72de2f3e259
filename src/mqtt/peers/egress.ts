import type { ByteReader } from '../../base/bytes.js';
import { type CounterBlock, HOST_HOPS, LINK_DROPS } from '../../base/metrics.js';
import { OP, STATUS } from '../../contract/contract.js';
import { WANTS } from '../../contract/interest.js';
import {
  ASKS_NAME,
  isPacket,
  NAMES_VERSION,
  readStatuses,
  STATUSES_VERSION,
  writeHostPublish,
} from '../../contract/remote.js';
import type { Publication } from '../publish/publication.js';
import type { Source } from '../publish/publisher.js';
import { failureOf } from '../publish/store-calls.js';
import type { Offer } from '../routing/shared-group.js';
import type { HostTarget, Topic } from '../tenant.js';
import type { Call, Caller } from './caller.js';
import type { Remote } from './remote.js';

/** What a node may want of a topic (contract/interest.ts). */
const { LIVE, QUEUED } = WANTS;

/** Live sessions are waited for so long; then the link has the message, and that has to do. */
const PATIENCE_MS = 750;
/** A full link may stand still for so long before it costs QoS 0 messages, in tenths of a second. */
const STUCK_TICKS = 2;

/** Messages of one source in one frame, whose answer is waited for until `dueMs`, by the monotonic clock. */
export interface FrameCall extends Call {
  readonly source: Source;
  /** The answer has come, or is not waited for any more. */
  readonly isDone: boolean;
  dueMs: number;
  add(publication: Publication): void;
  expire(): void;
}

/** The last frame to a node, if it may be lengthened: by what. */
class OpenFrame {
  /** As the link knows it; 0: none. */
  id = 0;
  topic: Topic | null = null;
  /** Its publisher and the version of its packets. */
  key = 0;
  offer: Offer | null = null;
  call: FrameCall | null = null;
}

/** A message of QoS 1 or 2 that waits for room in a link. */
interface Waiting {
  readonly publication: Publication;
  readonly source: Source;
  readonly target: HostTarget;
}

/**
 * Messages to other nodes: one copy to each that has subscribers, whose thread finds them itself (ingress.ts).
 *
 * | | where all who want it there want QoS 0 | where QoS 1 or 2 is wanted |
 * | --- | --- | --- |
 * | room in the link | sent | sent; answered when it is queued there |
 * | full | sent, and the publisher's reading stops until there is room, for 200 ms at most; dropped and counted where the link has not moved for so long, or is full twice over | waits here, in order; with it its publisher, which is held by `pendingPublishMax` |
 *
 * Nobody waits for a live session on another node for more than 750 ms from when the link has the message: it then is
 * lost only if this process dies before the link has brought it.
 *
 * What a thread over there had when it died is asked again at QoS 1, and not at QoS 2: a message that comes twice is one
 * more than was promised.
 */
export class Egress {
  /** The message at hand went to a link that is full: its source is to be held. */
  isPressed = false;
  private readonly remote: Remote;
  private readonly caller: Caller;
  private readonly counters: CounterBlock;
  private readonly wallMs: () => number;
  private readonly monotonicMs: () => number;
  /** By peer. */
  private readonly frames = new Map<number, OpenFrame>();
  /** By peer; only those with something. */
  private readonly waiting = new Map<number, Waiting[]>();
  /** Calls that are not waited for without end, by the time when they were sent. */
  private readonly patient: FrameCall[] = [];
  private patientHead = 0;

  constructor(
    remote: Remote,
    caller: Caller,
    counters: CounterBlock,
    wallMs: () => number,
    monotonicMs: () => number,
  ) {
    this.remote = remote;
    this.caller = caller;
    this.counters = counters;
    this.wallMs = wallMs;
    this.monotonicMs = monotonicMs;
  }

  /** To all nodes that want the topic. What must be awaited is counted in `waits`. */
  forward(publication: Publication, source: Source): void {
    const { hosts } = publication.topic!;
    publication.receivers += hosts.length;
    let isWritten = false;
    for (const target of hosts) {
      const { peer } = target;
      // Stored sessions there get it from the range that has them.
      if (publication.qos > 0 && (target.wants & LIVE) === 0) continue;
      const asks = publication.qos > 0 && (target.wants & QUEUED) !== 0;
      const isFull = this.remote.congested(peer);
      if (asks && (isFull || this.waiting.has(peer))) {
        publication.waits++;
        this.wait(publication, source, target);
        continue;
      }
      if (isFull && !this.mayPress(peer, publication.count)) continue;
      if (asks) publication.waits++;
      if (this.follow(publication, source, peer, null, asks)) continue;
      const call = asks ? this.callFor(publication, source, target) : null;
      if (isWritten) this.caller.repeat(call);
      else this.write(publication, source, peer, null, call);
      isWritten = publication.will === 0;
      this.send(publication, source, peer, null, call);
    }
  }

  /**
   * Puts the message into the frame with those that its publisher sent to the same topic right before it; false if it
   * needs one of its own.
   */
  follow(
    publication: Publication,
    source: Source,
    peer: number,
    offer: Offer | null,
    asks: boolean,
  ): boolean {
    const frame = this.frames.get(peer);
    if (frame === undefined || frame.topic !== publication.topic || frame.offer !== offer) return false;
    const { call } = frame;
    if (frame.key !== keyOf(publication, source) || asks !== (call !== null) || !isPacket(publication))
      return false;
    if (call !== null) {
      if (call.isDone || call.source !== source) return false;
      if (offer !== null && this.remote.levelOf(peer) < STATUSES_VERSION) return false;
    }
    const { buffer, passStart, passEnd } = publication;
    if (!this.remote.extend(peer, frame.id, buffer, passStart, passEnd)) return false;
    call?.add(publication);
    this.counters.values[HOST_HOPS]! += publication.count;
    return true;
  }

  private write(
    publication: Publication,
    source: Source,
    peer: number,
    offer: Offer | null,
    call: Call | null,
    asksName = false,
  ): void {
    const writer = this.caller.begin(OP.HOST_PUBLISH, call);
    const { nameBytes } = publication.topic!.tenant;
    const key = offer === null ? source.sourceKey : offer.group.sourceOf(source);
    const group = asksName ? { keyBytes: offer!.keyBytes, take: offer!.take + ASKS_NAME } : offer;
    const will = publication.will !== 0 && offer === null && this.knowsNames(peer) ? publication.will : 0;
    writeHostPublish(writer, nameBytes, key, this.wallMs(), publication, group, will);
  }

  knowsNames(peer: number): boolean {
    return this.remote.levelOf(peer) >= NAMES_VERSION;
  }

  /** What was written, to `peer`. */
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
    frame.topic = isPacket(publication) ? publication.topic : null;
    frame.key = keyOf(publication, source);
    frame.offer = offer;
    frame.call = call;
  }

  /**
   * Whether the link to a node takes an offer to its members of a shared group: not if it is full, unless nobody else can
   * take the message (`isLast`).
   */
  admits(peer: number, isLast: boolean): boolean {
    if (!this.remote.has(peer)) return false;
    if (!this.remote.congested(peer)) return true;
    if (!isLast || this.remote.overfull(peer)) return false;
    this.isPressed = true;
    return true;
  }

  /** Offers a message to a shared group's members on another node; `call` is null where no answer is wanted. */
  offer(
    publication: Publication,
    source: Source,
    peer: number,
    offer: Offer,
    call: FrameCall | null,
    asksName: boolean,
  ): void {
    this.write(publication, source, peer, offer, call, asksName);
    if (call !== null) this.awaitAnswer(call);
    this.send(publication, source, peer, offer, call);
    if (asksName) this.frames.get(peer)!.topic = null;
  }

  /** `expire` follows unless it is answered in time. */
  awaitAnswer(call: FrameCall): void {
    call.dueMs = this.monotonicMs() + PATIENCE_MS;
    this.patient.push(call);
  }

  /** A QoS 0 message for a link that is full: false if it is dropped. */
  private mayPress(peer: number, count: number): boolean {
    if (this.remote.stuckTicks(peer) < STUCK_TICKS && !this.remote.overfull(peer)) {
      this.isPressed = true;
      return true;
    }
    this.counters.values[LINK_DROPS]! += count;
    return false;
  }

  private wait(publication: Publication, source: Source, target: HostTarget): void {
    const queue = this.waiting.get(target.peer);
    const entry = { publication, source, target };
    if (queue === undefined) this.waiting.set(target.peer, [entry]);
    else queue.push(entry);
  }

  private callFor(publication: Publication, source: Source, target: HostTarget): HostCall {
    const call = new HostCall(this, publication, source, target, this.monotonicMs() + PATIENCE_MS);
    this.patient.push(call);
    return call;
  }

  /** The link to `peer` has room, or is another one. */
  onDrained(peer: number): void {
    const queue = this.waiting.get(peer);
    if (queue === undefined) return;
    this.waiting.delete(peer);
    let sent = 0;
    while (sent < queue.length && !this.remote.congested(peer)) this.ask(queue[sent++]!);
    if (sent < queue.length) this.waiting.set(peer, queue.slice(sent));
  }

  private ask({ publication, source, target }: Waiting): void {
    const { peer } = target;
    if (this.follow(publication, source, peer, null, true)) return;
    const call = this.callFor(publication, source, target);
    this.write(publication, source, peer, null, call);
    this.send(publication, source, peer, null, call);
  }

  /** The node, or the thread there, is no more: whether it had the message is unknown. */
  onLost(publication: Publication, source: Source, target: HostTarget): void {
    if (publication.qos === 1 && this.remote.has(target.peer)) this.ask({ publication, source, target });
    else source.settle(publication);
  }

  /** The node has left the view: nobody there is waited for. */
  lose(peer: number): void {
    this.frames.delete(peer);
    const queue = this.waiting.get(peer) ?? [];
    this.waiting.delete(peer);
    for (const { publication, source } of queue) source.settle(publication);
  }

  tick(): void {
    const { patient } = this;
    const nowMs = this.monotonicMs();
    while (this.patientHead < patient.length) {
      const call = patient[this.patientHead]!;
      if (!call.isDone && call.dueMs > nowMs) break;
      this.patientHead++;
      call.expire();
    }
    if (this.patientHead * 2 < patient.length) return;
    patient.splice(0, this.patientHead);
    this.patientHead = 0;
  }
}

/** Packets of one publisher and one version go together. */
function keyOf({ passIsV5 }: Publication, { sourceKey }: Source): number {
  return sourceKey * 2 + (passIsV5 ? 1 : 0);
}

/** Messages that another node answers when its live sessions have them. */
class HostCall implements FrameCall {
  readonly dueMs: number;
  isDone = false;
  private publications: Publication[];
  readonly source: Source;
  private readonly target: HostTarget;
  private readonly egress: Egress;

  constructor(egress: Egress, publication: Publication, source: Source, target: HostTarget, dueMs: number) {
    this.egress = egress;
    this.publications = [publication];
    this.source = source;
    this.target = target;
    this.dueMs = dueMs;
  }

  add(publication: Publication): void {
    this.publications.push(publication);
  }

  onReply(status: number, body: ByteReader): void {
    const publications = this.end();
    if (status !== STATUS.OK || body.remaining > 0) {
      const statuses = readStatuses(
        body,
        publications.reduce((sum, { count }) => sum + count, 0),
        status,
      );
      for (const publication of publications)
        for (const [at, one] of statuses.splice(0, publication.count).entries()) {
          if (one === STATUS.FULL && publication.count > 1) (publication.lacking ??= new Set()).add(at);
          else if (one !== STATUS.OK) publication.refuse(failureOf(one));
        }
    }
    for (const publication of publications) this.source.settle(publication);
  }

  onLost(): void {
    for (const publication of this.end()) this.egress.onLost(publication, this.source, this.target);
  }

  /** Waited for long enough. */
  expire(): void {
    for (const publication of this.end()) this.source.settle(publication);
  }

  /** Nobody waits for these any more. */
  private end(): Publication[] {
    const { publications } = this;
    this.isDone = true;
    this.publications = [];
    return publications;
  }
}
