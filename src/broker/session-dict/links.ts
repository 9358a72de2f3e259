/**
 * Ordered delivery of claims, releases and will backups. Only session-dict may use this file: a link may discard its queue,
 * because the sender can repeat its whole state. A new feature uses control/nodes.ts, or links/links.ts between worker threads.
 */

import { backoffMs } from '../../common/base/backoff.js';
import { NO_BYTES } from '../../common/base/bytes.js';
import {
  type Batch,
  type DictMessage,
  decodeBatch,
  decodeResponse,
  encodeBatch,
  encodeResponse,
  isOwnerMessage,
  MESSAGE,
  type OwnerMessage,
  RESPONSE,
} from './messages.js';

/** Another host that serves session-dict. */
export interface DictHost {
  readonly id: number;
  /** True if the host has clients. It can then act as a will backup, answer checks, and finish the stop of another host. */
  readonly takesWills: boolean;
}

/**
 * Sends a batch to a host. `done` is called once, asynchronously, with the host's response, or with undefined if none
 * came within about a second. In that case the batch may still have arrived, or may arrive later.
 */
export type SendBatch = (
  host: number,
  batch: Uint8Array,
  done: (response: Uint8Array | undefined) => void,
) => void;

export interface LinkEvents {
  /** Handles a message about the sender's connections. Its `value` is already a time on the local clock. */
  onOwnerMessage(inbound: InboundLink, message: OwnerMessage): void;
  /** Handles a message that needs no order: GRANTED and all later kinds. */
  onControlMessage(host: number, message: DictMessage): void;
  /** Reports the first batch of an epoch. Its response carries the replies of the handler. */
  onInboundOpened(inbound: InboundLink): void;
  /** Reports that everything received over the link is void, because the sender left or began a new epoch. */
  onInboundClosed(inbound: InboundLink): void;
  /** Reports a new link. Messages that the handler queues are the first to be sent over it. */
  onLinkOpened(link: OutboundLink): void;
  /**
   * Reports that a link was closed or replaced, which voids everything sent over it. The `unconfirmed` messages may
   * have arrived, and the `unsent` messages have not.
   */
  onLinkClosed(link: OutboundLink, unconfirmed: readonly DictMessage[], unsent: readonly DictMessage[]): void;
}

const BATCH_MESSAGES_MAX = 1_000; // @tiny 1 2
/** Limits the bytes of wills in one batch. A single will may exceed the limit. */
const BATCH_BYTES_MAX = 262_144; // @tiny 16 256
/** A longer queue restarts the link, because the current state is smaller than the history of changes. */
const QUEUED_MAX = 65_536;
/** Background work, such as re-registration, pauses while a link has this many messages queued. */
const QUEUED_HIGH_WATER = 4_096;
/**
 * For this long after a batch with a claim, releases wait for the next claim instead of taking a batch of their own. A
 * late release only makes the client's next claim on another host ask this one.
 */
const RELEASE_WAIT_MS = 20;
const RETRY_MS = 50;
const RETRY_MS_MAX = 1_000;
/** Claims stop waiting for a host whose batch has been unanswered for this long. */
const SILENCE_MS = 1_000;
/**
 * A host is asked for a sign of life after this silence. In a large cluster the time grows, so that a host sends no more
 * heartbeats than it would to `HEARTBEAT_HOSTS` others.
 */
const HEARTBEAT_MS = 200;
const HEARTBEAT_HOSTS = 8;
/** The rate at which the clocks of two hosts may drift apart. Quartz clocks drift by about a tenth of it. */
const DRIFT = 0.0002;

/**
 * One epoch of ordered messages to another host. Registrations keep a reference to the link, and see from `isClosed`
 * that they must be repeated.
 */
export class OutboundLink {
  readonly host: number;
  readonly epoch: number;
  isClosed = false;
  queued: DictMessage[] = [];
  /** The messages of the current batch, which is resent until it is answered. */
  inFlight: DictMessage[] | null = null;
  isAwaitingResponse = false;
  sequence = 0;
  firstSentMs = 0;
  /** The sequence number of the last answered batch. An empty batch is sent if it is below `probeSequence`. */
  respondedSequence = 0;
  probeSequence = 1;
  /** True if a batch is to be sent even if it is empty. */
  needsHeartbeat = false;
  retryAtMs = 0;
  /** Releases alone are not sent before this time. */
  releasesWaitUntilMs = 0;
  hasOnlyReleases = true;
  failures = 0;

  constructor(host: number, epoch: number) {
    this.host = host;
    this.epoch = epoch;
  }
}

/** One epoch of ordered messages from another host. */
export class InboundLink {
  readonly host: number;
  readonly epoch: number;
  isClosed = false;
  sequence = 0;
  response: Uint8Array = NO_BYTES;
  /** The latest time at which the host is known to have been alive. */
  aliveMs = Number.NEGATIVE_INFINITY;
  /** The earliest time at which the host is known to have stopped serving its clients. */
  endedMs = Number.POSITIVE_INFINITY;
  /** The local clock minus the sender's clock, plus the shortest transit time seen. */
  private offsetMs = Number.POSITIVE_INFINITY;
  private receivedMs = 0;

  constructor(host: number, epoch: number) {
    this.host = host;
    this.epoch = epoch;
  }

  /** Returns the extra transit time of a batch, so that a delay does not make its connections look younger. */
  lateMs(sentMs: number, nowMs: number): number {
    const allowedMs = this.offsetMs + (nowMs - this.receivedMs) * DRIFT;
    this.offsetMs = Math.min(allowedMs, nowMs - sentMs);
    this.receivedMs = nowMs;
    return nowMs - sentMs - this.offsetMs;
  }
}

/**
 * Delivers messages between this host and the others once and in order, however often a connection breaks, as long as
 * both hosts have each other in their view.
 *
 * One batch per host is in flight. It has a sequence number and is resent until it is answered, so the receiver
 * recognizes duplicates and late copies, and load makes batches larger instead of more frequent. A link starts a new
 * epoch when its host was out of the view or its queue overflowed. That voids all earlier messages, and the current
 * state is sent instead.
 */
export class HostLinks {
  private readonly self: number;
  private readonly sendBatch: SendBatch;
  private readonly events: LinkEvents;
  private readonly links = new Map<number, OutboundLink>();
  private readonly inboundLinks = new Map<number, InboundLink>();
  private readonly busy = new Set<OutboundLink>();
  private lastEpoch = 0;
  private nowMs = 0;
  /** The host whose batch is being applied, or 0. Messages for that host travel in the batch's response. */
  private applyingHost = 0;
  private piggybacked: DictMessage[] = [];

  constructor(self: number, sendBatch: SendBatch, events: LinkEvents) {
    this.self = self;
    this.sendBatch = sendBatch;
    this.events = events;
  }

  /** True if some link has so many messages queued that background work should pause. */
  get isFull(): boolean {
    for (const { queued } of this.busy) if (queued.length >= QUEUED_HIGH_WATER) return true;
    return false;
  }

  /** The number of messages that are queued or in flight. */
  get pending(): number {
    let count = 0;
    for (const { queued, inFlight } of this.busy) count += queued.length + (inFlight?.length ?? 0);
    return count;
  }

  /** Yields the messages that are queued or in flight, each with its host. */
  *unconfirmed(): Generator<readonly [host: number, message: DictMessage]> {
    for (const { host, queued, inFlight } of this.busy)
      for (const messages of [inFlight ?? [], queued]) for (const message of messages) yield [host, message];
  }

  /** Opens and closes links to match the other hosts of the view. */
  hosts(hosts: readonly DictHost[]): void {
    const ids = new Set(hosts.map(({ id }) => id));
    for (const [id, link] of this.links) {
      if (ids.has(id)) continue;
      if (link.inFlight !== null) this.noteEnded(id, link.firstSentMs);
      this.links.delete(id);
      this.close(link);
    }
    for (const [id, inbound] of this.inboundLinks) if (!ids.has(id)) this.forget(inbound);
    for (const { id } of hosts) if (!this.links.has(id)) this.open(id);
  }

  /** Notes that a host has announced its stop, or has left a batch unanswered for good, at `atMs`. */
  noteEnded(host: number, atMs: number): void {
    const inbound = this.inboundLinks.get(host);
    if (inbound !== undefined) inbound.endedMs = Math.min(inbound.endedMs, atMs);
  }

  private open(host: number): void {
    const link = new OutboundLink(host, ++this.lastEpoch);
    this.links.set(host, link);
    this.busy.add(link);
    this.events.onLinkOpened(link);
  }

  linkTo(host: number): OutboundLink | undefined {
    return this.links.get(host);
  }

  enqueue(link: OutboundLink, message: DictMessage): void {
    if (link.isClosed) return;
    if (link.queued.length >= QUEUED_MAX) this.restart(link);
    else {
      link.queued.push(message);
      link.hasOnlyReleases &&= message.kind === MESSAGE.RELEASE;
      this.busy.add(link);
    }
  }

  /** Queues a message that needs no order. If the host's batch is being applied, the response carries it. */
  reply(host: number, message: DictMessage): void {
    const link = this.links.get(host);
    if (host === this.applyingHost) this.piggybacked.push(message);
    else if (link !== undefined) this.enqueue(link, message);
  }

  /** Replaces the link of an epoch that its receiver has voided, if it is still open. */
  endEpoch(epoch: number): void {
    const link = [...this.links.values()].find(one => one.epoch === epoch);
    if (link !== undefined) this.restart(link);
  }

  isSilent(link: OutboundLink, nowMs: number): boolean {
    return link.inFlight !== null && nowMs - link.firstSentMs >= SILENCE_MS;
  }

  /** Probes every host for liveness. A host with no queued messages is sent an empty batch. */
  probeAll(): void {
    for (const link of this.links.values()) this.probe(link);
  }

  /** Keeps `aliveMs` of each host recent. */
  heartbeat(nowMs: number): void {
    const silenceMs = HEARTBEAT_MS * Math.max(1, this.links.size / HEARTBEAT_HOSTS);
    for (const { host, aliveMs } of this.inboundLinks.values()) {
      const link = this.links.get(host);
      if (link?.inFlight !== null || nowMs - aliveMs < silenceMs) continue;
      link.needsHeartbeat = true;
      this.busy.add(link);
    }
  }

  private probe(link: OutboundLink): void {
    link.probeSequence = link.sequence + 1;
    this.busy.add(link);
  }

  /** Counts the hosts that have answered since the last probe, and the hosts that have not. */
  countResponsive(): { readonly responsive: number; readonly silent: number } {
    let responsive = 0;
    for (const { respondedSequence, probeSequence } of this.links.values())
      if (respondedSequence >= probeSequence) responsive++;
    return { responsive, silent: this.links.size - responsive };
  }

  /** Sends a batch on every link that has work, unless the link awaits a response or is backing off. */
  flush(nowMs: number): void {
    this.nowMs = nowMs;
    for (const link of this.busy) if (!link.isAwaitingResponse && nowMs >= link.retryAtMs) this.send(link);
  }

  private send(link: OutboundLink): void {
    if (link.inFlight === null) {
      // The first batch is sent even if it is empty, because it tells the receiver that earlier epochs are void.
      const isProbe = link.needsHeartbeat || link.respondedSequence < link.probeSequence;
      if (link.queued.length === 0 && !isProbe) {
        this.busy.delete(link);
        return;
      }
      const { queued } = link;
      if (link.hasOnlyReleases && !isProbe && this.nowMs < link.releasesWaitUntilMs) return;
      link.needsHeartbeat = false;
      const count = countFitting(queued, link.sequence === 0);
      if (count === queued.length) link.hasOnlyReleases = true;
      link.inFlight = count === queued.length ? queued : queued.slice(0, count);
      link.queued = count === queued.length ? [] : queued.slice(count);
      if (link.inFlight.some(({ kind }) => kind === MESSAGE.CLAIM))
        link.releasesWaitUntilMs = this.nowMs + RELEASE_WAIT_MS;
      link.sequence++;
      link.firstSentMs = this.nowMs;
    }
    const { host, epoch, sequence, inFlight: messages } = link;
    const sentMs = Math.floor(this.nowMs);
    link.isAwaitingResponse = true;
    this.sendBatch(
      host,
      encodeBatch({ from: this.self, epoch, sequence, sentMs, messages }, this.nowMs),
      response => this.onResponse(link, response),
    );
  }

  private onResponse(link: OutboundLink, bytes: Uint8Array | undefined): void {
    if (link.isClosed) return;
    link.isAwaitingResponse = false;
    const response = bytes === undefined ? undefined : decodeResponse(bytes);
    if (response === undefined) {
      link.retryAtMs = this.nowMs + backoffMs(RETRY_MS, RETRY_MS_MAX, link.failures++);
      return;
    }
    link.failures = 0;
    if (response.status === RESPONSE.UNKNOWN) {
      this.restart(link);
      return;
    }
    link.inFlight = null;
    link.respondedSequence = link.sequence;
    const inbound = this.inboundLinks.get(link.host);
    if (inbound !== undefined) inbound.aliveMs = Math.max(inbound.aliveMs, link.firstSentMs);
    for (const message of response.messages) this.events.onControlMessage(link.host, message);
  }

  /**
   * Applies a batch and returns the response. Returns undefined, so that the sender retries, if the sender is not in
   * the view or the batch cannot be decoded.
   */
  receive(bytes: Uint8Array, nowMs: number): Uint8Array | undefined {
    const batch = decodeBatch(bytes);
    const link = batch === undefined ? undefined : this.links.get(batch.from);
    if (batch === undefined || link === undefined) return undefined;
    this.nowMs = nowMs;
    const previous = this.inboundLinks.get(batch.from);
    const inbound = this.inboundOf(batch);
    if (inbound === undefined) return encodeResponse({ status: RESPONSE.UNKNOWN, messages: [] }, nowMs);
    // The batch is a duplicate, or so late that its sender no longer waits for the response.
    if (batch.sequence <= inbound.sequence) return inbound.response;
    // A host that starts a new epoch may have dropped our state too. Its response to a probe reveals that.
    if (inbound !== previous) this.probe(link);
    inbound.sequence = batch.sequence;
    const lateMs = inbound.lateMs(batch.sentMs, nowMs);
    inbound.aliveMs = Math.max(inbound.aliveMs, nowMs - lateMs);
    this.applyingHost = inbound.host;
    if (inbound !== previous) this.events.onInboundOpened(inbound);
    for (const message of batch.messages) {
      if (!isOwnerMessage(message)) this.events.onControlMessage(inbound.host, message);
      else this.events.onOwnerMessage(inbound, { ...message, sinceMs: nowMs - lateMs - message.sinceMs });
    }
    this.applyingHost = 0;
    const messages = this.piggybacked;
    this.piggybacked = [];
    inbound.response = encodeResponse({ status: RESPONSE.OK, messages }, nowMs);
    return inbound.response;
  }

  /** Returns the inbound link of a batch, or undefined if its epoch is stale or an earlier batch is missing. */
  private inboundOf({ from, epoch, sequence }: Batch): InboundLink | undefined {
    const known = this.inboundLinks.get(from);
    if (epoch === known?.epoch) return sequence <= known.sequence + 1 ? known : undefined;
    if (sequence !== 1 || (known !== undefined && epoch < known.epoch)) return undefined;
    if (known !== undefined) this.forget(known);
    const inbound = new InboundLink(from, epoch);
    this.inboundLinks.set(from, inbound);
    return inbound;
  }

  private forget(inbound: InboundLink): void {
    inbound.isClosed = true;
    this.inboundLinks.delete(inbound.host);
    this.events.onInboundClosed(inbound);
  }

  private restart(link: OutboundLink): void {
    this.open(link.host);
    this.close(link);
  }

  private close(link: OutboundLink): void {
    const { inFlight, queued } = link;
    link.isClosed = true;
    link.queued = [];
    link.inFlight = null;
    this.busy.delete(link);
    this.events.onLinkClosed(link, inFlight ?? [], queued);
  }
}

/**
 * Returns how many of the queued messages fit into one batch. The receiver cannot measure the delay of a link's first batch,
 * so that one carries no claim or registration: its connection would look younger than it is.
 */
function countFitting(messages: readonly DictMessage[], isFirst: boolean): number {
  const countMax = Math.min(messages.length, BATCH_MESSAGES_MAX);
  let bytes = 0;
  for (let count = 0; count < countMax; count++) {
    const message = messages[count]!;
    if (isFirst && message.kind <= MESSAGE.REGISTER) return count;
    if (message.kind === MESSAGE.WILL) bytes += message.will.length;
    if (bytes > BATCH_BYTES_MAX && count > 0) return count;
  }
  return countMax;
}
