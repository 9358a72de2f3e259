/**
 * Handles the retained messages that the store has not kept, because their topics had messages with later times.
 *
 * That is right if the broker has delayed the message. But its time may also be too early: a node whose machine was paused,
 * or whose clock is slower than another's, lags until it next hears gossip. Replicas have no clock and cannot tell the
 * difference. So the node compares its time with all others before it answers the publisher. If it was behind when the
 * message arrived, it sends the message once more with the corrected time. A message that loses for good is counted.
 *
 * Wills are never sent again, because their order follows from the connections (contract/fence.ts). Nor is a message
 * that this thread has followed with another on its topic, or an ordinary one at QoS 0, of which no copy is kept.
 */
import { ByteReader, NO_BYTES } from '../../../common/base/bytes.js';
import { lagAt, type TimeStep } from '../../../common/base/common-time.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import { OVERTAKEN, peekOvertaken } from '../../../common/contract/retain.js';
import type { Drops } from '../message/drops.js';
import type { Publication } from '../message/publication.js';
import type { Tenant } from '../message/tenant.js';
import type { Call } from '../peers/caller.js';
import type { StoreLoss } from '../peers/store-loss.js';

/** Sends a RETAIN_SET as if the message had arrived `lagMs` later. */
type Send = (publication: Publication, call: Call, lagMs: number) => void;

/** Stands for an unanswered write that may be sent again. */
export class Ticket {
  /** The tenant and the topic. */
  readonly key: string;

  constructor(key: string) {
    this.key = key;
  }
}

export class OvertakenWrites {
  /** Starts a comparison, which ends with `onTimeCompared`. Null on a standalone node, whose threads share one clock. */
  compareTime: (() => void) | null = null;
  private readonly drops: Drops;
  private readonly send: Send;
  /** The tickets of the writes that no other has followed, by their keys. */
  private readonly newest = new Map<string, Ticket>();
  /** The overtaken writes for which a comparison is under way, and those that must wait for the next one. */
  private compared: Write[] = [];
  private waiting: Write[] = [];
  private isComparing = false;

  constructor(drops: Drops, send: Send) {
    this.drops = drops;
    this.send = send;
  }

  /**
   * Notes a write to the topic at [start, end), which follows all earlier ones. `mayRepeat` says that its publication stays
   * unchanged until the reply. A ticket must be passed to `watch` or to `release`.
   */
  onSent(tenant: Tenant, bytes: Buffer, start: number, end: number, mayRepeat: boolean): Ticket | null {
    const isWatched = mayRepeat && this.compareTime !== null;
    if (!isWatched && this.newest.size === 0) return null;
    const key = `${tenant.name}\0${bytes.toString('latin1', start, end)}`;
    const ticket = isWatched ? new Ticket(key) : null;
    if (ticket === null) this.newest.delete(key);
    else this.newest.set(key, ticket);
    return ticket;
  }

  /** Returns the call that takes the outcome of a write in place of `call`. Only a ticket needs the publication. */
  watch(ticket: Ticket | null, publication: Publication | null, call: Call): Call {
    return new Write(this, call, ticket, publication);
  }

  /** Ends a write, and returns whether it was the newest on its topic. */
  release(ticket: Ticket | null): boolean {
    return this.isNewest(ticket) && this.newest.delete(ticket!.key);
  }

  private isNewest(ticket: Ticket | null): boolean {
    return ticket !== null && this.newest.get(ticket.key) === ticket;
  }

  /** Returns true if the write waits for a comparison. Otherwise it has ended. */
  onEnd(write: Write): boolean {
    if (write.overtaken !== OVERTAKEN.NO && this.isNewest(write.ticket)) {
      this.waiting.push(write);
      this.compareIfDue();
      return true;
    }
    this.release(write.ticket);
    this.count(write);
    return false;
  }

  private count({ overtaken }: Write): void {
    if (overtaken === OVERTAKEN.YES) this.drops.count('retain_overtaken');
  }

  private compareIfDue(): void {
    if (this.isComparing || this.waiting.length === 0) return;
    this.isComparing = true;
    this.compared = this.waiting.splice(0);
    this.compareTime!();
  }

  onTimeCompared(steps: readonly TimeStep[]): void {
    for (const write of this.compared.splice(0)) {
      const { publication, ticket, inner: call } = write;
      const lagMs = this.release(ticket) ? lagAt(publication!.publishedAtMs, steps) : 0;
      if (lagMs > 0) this.send(publication!, this.watch(null, null, call), lagMs);
      else {
        this.count(write);
        call.onReply(STATUS.OK, new ByteReader(NO_BYTES));
      }
    }
    this.isComparing = false;
    this.compareIfDue();
  }
}

class Write implements Call {
  private readonly writes: OvertakenWrites;
  readonly inner: Call;
  /** Null if the message is not to be sent again. */
  readonly ticket: Ticket | null;
  readonly publication: Publication | null;
  /** One of `OVERTAKEN`, as the reply has it. */
  overtaken: number = OVERTAKEN.NO;

  constructor(writes: OvertakenWrites, call: Call, ticket: Ticket | null, publication: Publication | null) {
    this.writes = writes;
    this.inner = call;
    this.publication = publication;
    this.ticket = ticket;
  }

  onReply(status: Status, body: ByteReader): void {
    if (status === STATUS.OK) this.overtaken = peekOvertaken(body);
    if (!this.writes.onEnd(this)) this.inner.onReply(status, body);
  }

  onLost(reason: StoreLoss): void {
    this.writes.onEnd(this);
    this.inner.onLost(reason);
  }
}
