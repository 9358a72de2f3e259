/**
 * Ordered delivery of an agent's messages between main threads. Only the overlay may use this file, and other components
 * reach it through `Agent`. A new feature uses control/nodes.ts, or links/links.ts between worker threads.
 */

import { backoffMs } from '../../common/base/backoff.js';
import { jittered } from '../underlay/chance.js';
import type { HostId, Path } from '../underlay/message.js';
import type { AgentSent } from './agent.js';
import { type AckMessage, type DataMessage, encodeLinkMessage } from './codec.js';
import type { Context } from './context.js';
import { InLink } from './in-link.js';
import { LINKS_BYTES_MAX } from './limits.js';
import { type Outgoing, OutLink, outgoingBytes } from './out-link.js';

/** Receiving ends are kept for at most this many hosts outside the landscape. The longest absent is forgotten first. */
export const GONE_LINKS_MAX = 1_024;

/** An unacknowledged message is resent after this delay, which is jittered and doubles up to `RETRY_MAX_MS`. */
const RETRY_MS = 1_000;
const RETRY_MAX_MS = 8_000;

/** After a stream has broken, the first retry waits only this long, because the messages in flight may be lost. */
const BROKEN_MS = 100;

/** A duplicate shows that an acknowledgement was lost, so acknowledgements go by stream for this long. */
const STREAM_ACKS_MS = 60_000;

/**
 * The links of one agent.
 *
 * | message | sent | answered |
 * | --- | --- | --- |
 * | data | by stream, numbered 1, 2, 3 … in each epoch | ack: the last number that arrived in order |
 * | ack | once a turn, by datagram; by stream after a data message came again | no |
 *
 * An epoch is one sending end. The receiver follows the greatest one it has heard and ignores what is left over of
 * earlier ones. It answers what is out of order with where it stands, and never lets anything by twice.
 */
export class Links {
  private readonly agent: string;
  private readonly context: Context;
  private readonly outs = new Map<HostId, OutLink>();
  private readonly ins = new Map<HostId, InLink>();
  /** Keys of `ins`: hosts that are not in the landscape, the one that left it longest ago first. */
  private readonly gone = new Set<HostId>();
  /** Sending ends with something unacknowledged. */
  private readonly busy = new Set<OutLink>();
  private readonly acksDue = new Map<HostId, InLink>();
  private dueMs = Number.POSITIVE_INFINITY;
  /** Data sent again, for metrics and tests. */
  retries = 0;

  constructor(agent: string, context: Context) {
    this.agent = agent;
    this.context = context;
  }

  get nextMs(): number {
    return this.dueMs;
  }

  entries(): Readonly<Record<string, number>> {
    const { outs, ins, gone, busy } = this;
    let queued = 0;
    for (const link of busy) queued += link.unacknowledged;
    return { outLinks: outs.size, inLinks: ins.size, goneLinks: gone.size, unacknowledged: queued };
  }

  // -- Hosts -------------------------------------------------------------------------------------------------

  onJoined(host: HostId): void {
    this.gone.delete(host);
  }

  /** Ends the link to a host, and returns the number of reliable messages that were not acknowledged. */
  onLeft(host: HostId): number {
    if (this.ins.has(host)) this.addGone(host);
    const link = this.outs.get(host);
    if (link === undefined) return 0;
    this.outs.delete(host);
    this.busy.delete(link);
    this.context.budget.bytes -= link.bytes;
    return link.unacknowledged;
  }

  // -- Sending -----------------------------------------------------------------------------------------------

  sendReliable(host: HostId, message: Outgoing): AgentSent {
    const { budget } = this.context;
    const bytes = outgoingBytes(message);
    const link = this.linkTo(host);
    if (!link.fits(bytes) || (budget.bytes > 0 && budget.bytes + bytes > LINKS_BYTES_MAX)) return 'full';
    link.push(message);
    budget.bytes += bytes;
    this.pump(link, this.context.env.clock.monotonicMs());
    return 'sent';
  }

  private linkTo(host: HostId): OutLink {
    return this.outs.getOrInsertComputed(host, () => new OutLink(host, this.context.nextEpoch()));
  }

  private pump(link: OutLink, nowMs: number): void {
    // While a retry is unanswered, nothing more is sent after it.
    while (link.retries === 0) {
      const next = link.takeNext();
      if (next === undefined) break;
      this.send(link.host, 'stream', this.dataMessage(link, next.sequence, next.message));
    }
    if (link.unacknowledged === 0 || this.busy.has(link)) return;
    this.busy.add(link);
    this.plan(link, nowMs);
  }

  private plan(link: OutLink, nowMs: number): void {
    this.retryAfter(link, nowMs, backoffMs(RETRY_MS, RETRY_MAX_MS, link.retries));
  }

  private retryAfter(link: OutLink, nowMs: number, delayMs: number): void {
    link.retryDueMs = nowMs + jittered(this.context.env.random, delayMs);
    if (link.retryDueMs < this.dueMs) this.dueMs = link.retryDueMs;
  }

  /** Schedules an early retry after the stream to a host has broken. */
  onBroken(host: HostId): void {
    const link = this.outs.get(host);
    if (link === undefined || link.retries > 0 || !this.busy.has(link)) return;
    const nowMs = this.context.env.clock.monotonicMs();
    if (link.retryDueMs > nowMs + BROKEN_MS) this.retryAfter(link, nowMs, BROKEN_MS);
  }

  /**
   * Resends the first unacknowledged message of each overdue link. The acknowledgement then shows where to continue.
   */
  tick(nowMs: number): void {
    if (nowMs < this.dueMs) return;
    this.dueMs = Number.POSITIVE_INFINITY;
    for (const link of this.busy) {
      if (link.retryDueMs > nowMs) {
        if (link.retryDueMs < this.dueMs) this.dueMs = link.retryDueMs;
        continue;
      }
      link.rewind();
      const first = link.takeNext()!;
      this.retries++;
      link.retries++;
      this.send(link.host, 'stream', this.dataMessage(link, first.sequence, first.message));
      this.plan(link, nowMs);
    }
  }

  onAck(host: HostId, { epoch, sequence }: AckMessage): void {
    const link = this.outs.get(host);
    if (link === undefined || link.epoch !== epoch) return;
    const freed = link.acknowledge(sequence);
    if (freed === 0) return;
    this.context.budget.bytes -= freed;
    const nowMs = this.context.env.clock.monotonicMs();
    link.retries = 0;
    if (link.unacknowledged === 0) this.busy.delete(link);
    else this.plan(link, nowMs);
    this.pump(link, nowMs);
  }

  private dataMessage(link: OutLink, sequence: number, message: Outgoing): DataMessage {
    const { host, epoch } = link;
    return { kind: 'data', agent: this.agent, target: host, epoch, sequence, ...message };
  }

  private send(host: HostId, path: Path, message: DataMessage | AckMessage): void {
    this.context.send(host, path, { kind: 'payload', channel: CHANNEL, bytes: encodeLinkMessage(message) });
  }

  // -- Receiving ---------------------------------------------------------------------------------------------

  /** Handles a data message, and returns whether it must be delivered to its member. */
  onData(host: HostId, message: DataMessage, isCarrier: boolean): boolean {
    let link = this.ins.get(host);
    if (link === undefined) {
      link = new InLink();
      this.ins.set(host, link);
      if (!isCarrier) this.addGone(host);
    }
    if (!link.enter(message.epoch)) return false;
    if (!link.isAckDue) {
      link.isAckDue = true;
      this.acksDue.set(host, link);
    }
    if (link.take(message.sequence)) return true;
    if (message.sequence < link.next)
      link.streamUntilMs = this.context.env.clock.monotonicMs() + STREAM_ACKS_MS;
    return false;
  }

  /** Sends one acknowledgement on each link that has received a message. It is called at the end of a turn. */
  settle(): void {
    if (this.acksDue.size === 0) return;
    const nowMs = this.context.env.clock.monotonicMs();
    for (const [host, link] of this.acksDue) {
      link.isAckDue = false;
      const ack: AckMessage = {
        kind: 'ack',
        agent: this.agent,
        epoch: link.epoch,
        sequence: link.next - 1,
      };
      this.send(host, nowMs < link.streamUntilMs ? 'stream' : 'datagram', ack);
    }
    this.acksDue.clear();
  }

  private addGone(host: HostId): void {
    const { gone } = this;
    gone.delete(host);
    gone.add(host);
    if (gone.size <= GONE_LINKS_MAX) return;
    const [longest] = gone;
    gone.delete(longest!);
    this.ins.delete(longest!);
    this.acksDue.delete(longest!);
  }
}

/** The underlay's channel for messages of links. */
export const CHANNEL = '@';
