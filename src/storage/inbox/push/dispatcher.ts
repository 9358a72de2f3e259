import { OP } from '../../../common/contract/contract.js';
import { creditFor, writeLost } from '../../../common/contract/inbox-push.js';
import { remainingSeconds } from '../../../common/contract/message.js';
import { lifetimeOf } from '../../../common/contract/queue-entry.js';
import { REPAIR } from '../../../common/contract/queue-repair.js';
import { FrameBatch, type FrameSender } from '../../kv/coprocessor/frame-batch.js';
import type { KvReader } from '../../kv/engine/engine.js';
import type { EntryRun } from '../state/entry-run.js';
import type { SessionRecord } from '../state/session-record.js';
import type { Sessions } from '../state/sessions.js';
import type { QueueVisitor } from '../state/tail.js';
import { type Deliveries, PushBatches, type PushTarget } from './push-batches.js';

/** Gives a connection credit. A cursor of 0 continues after the last push. */
export interface Grant {
  readonly attachment: number;
  readonly cursor: number;
  readonly credit: number;
}

/** The delivery state of a connection that owns a session. */
export class Owner implements PushTarget {
  /** The connection's mqtt thread, or a negative number for the pull of another gateway (pull-server.ts). */
  readonly peer: number;
  readonly attachment: number;
  /** The sequence number of the next message to push. */
  cursor: number;
  /** The units that the connection may still be sent (INBOX_PULL). */
  credit: number;
  deliveries: Deliveries | undefined;
  /** True while the connection is listed in `pumping`, waiting for messages to be read from storage. */
  isPumping = false;
  /** True if messages were pushed in this turn. The saved cursor and credit are restored if the transaction fails. */
  isTouched = false;
  savedCursor = 1;
  savedCredit = 0;
  /** True once the connection has been told of the repair that is due. */
  knowsOfRepair = false;

  constructor(peer: number, { attachment, cursor, credit }: Grant) {
    this.cursor = cursor;
    this.credit = credit;
    this.peer = peer;
    this.attachment = attachment;
  }

  /**
   * Returns true if a replica with this session can continue the connection's messages. One that is current and cannot has
   * lost writes, and would give new messages sequence numbers that the connection has already passed.
   */
  fits(session: SessionRecord | undefined): boolean {
    return session !== undefined && this.cursor <= session.nextSeq;
  }
}

const PUMP_MESSAGES_MAX = 256; // @tiny 1 4
/** Shared entries add few bytes to a turn, so their number has a bound too. */
const PUMP_TURN_MESSAGES_MAX = 16_384; // @tiny 1 8
const PUMP_BYTES_MAX = 192 * 1024; // @tiny 256 4096
/** Once a turn has produced this much, connections get their messages from storage in later turns. */
const TURN_BYTES_MAX = 1024 * 1024; // @tiny 256 8192

export interface PushDispatcherOptions {
  readonly send: FrameSender;
  /** Returns true while frames for the peer are waiting because its ring or its window is full. */
  readonly congested: (peer: number) => boolean;
  /** Reports queued messages that have expired, so that they are removed like acknowledged ones. */
  readonly expired: (session: SessionRecord, seqs: readonly number[]) => void;
}

/**
 * Pushes queued messages from the local replicas, to this node's connections and to other gateways. If a connection is caught up and has
 * credit, a message goes out straight from the log entry that brings it, at the end of the turn. Otherwise the message
 * waits for a PULL and is read back from storage. Each round reads at most `PUMP_MESSAGES_MAX` messages per connection
 * and `PUMP_BYTES_MAX` in total, and none for a thread whose ring is full. Of a body (state/bodies.ts) only the
 * Reference is pushed, and a thread that lacks the body asks for it (message-reads.ts).
 *
 * The dispatcher holds no durable state. A client that reconnects to another node is served there, from its first
 * unacknowledged message.
 */
export class PushDispatcher {
  private readonly options: PushDispatcherOptions;
  private readonly owners = new Map<number, Owner>();
  private pumping: Owner[] = [];
  private touched: Owner[] = [];
  private readonly batches = new PushBatches();
  /** The frame that tells a connection of its lost session. */
  private readonly out = new FrameBatch();
  private readonly expiredSeqs: number[] = [];
  nowMs = 0;

  constructor(options: PushDispatcherOptions) {
    this.options = options;
  }

  attach(peer: number, grant: Grant): Owner {
    const owner = new Owner(peer, grant);
    this.owners.set(owner.attachment, owner);
    if (owner.credit > 0) this.pumpLater(owner);
    return owner;
  }

  /** Stops the pushes for an attachment, and returns how far they have come. */
  detach(attachment: number): Owner | undefined {
    const owner = this.owners.get(attachment);
    this.owners.delete(attachment);
    return owner;
  }

  ownerOf(attachment: number): Owner | undefined {
    return this.owners.get(attachment);
  }

  grant(owner: Owner, { cursor, credit }: Grant): void {
    owner.credit += credit;
    if (cursor !== 0) owner.cursor = cursor;
    this.pumpLater(owner);
  }

  /**
   * Pushes a newly queued message if its connection is caught up. The frame is sent only when the turn has committed.
   */
  queued(session: SessionRecord, seq: number, entry: Uint8Array): void {
    const owner = this.owners.get(session.attachment);
    if (owner === undefined || !this.beginPush(owner, session, seq)) return;
    owner.cursor++;
    this.push(owner, session, seq, entry);
  }

  queuedRun(session: SessionRecord, seq: number, run: EntryRun): void {
    const owner = this.owners.get(session.attachment);
    if (owner !== undefined && this.beginPush(owner, session, seq))
      owner.cursor += this.pushRun(owner, session, seq, run, 0, run.count);
  }

  /** Returns true if the connection takes the newly queued message with `seq` in this turn. */
  private beginPush(owner: Owner, session: SessionRecord, seq: number): boolean {
    if (owner.credit === 0) return false;
    const isBehind = owner.cursor !== seq || this.batches.bytes > TURN_BYTES_MAX;
    if (isBehind || (!owner.isTouched && this.options.congested(owner.peer))) {
      this.pumpLater(owner);
      return false;
    }
    if (!owner.isTouched) {
      owner.isTouched = true;
      owner.savedCursor = owner.cursor;
      owner.savedCredit = owner.credit;
      this.touched.push(owner);
    }
    if (session.repair === REPAIR.DUE && !owner.knowsOfRepair) this.pumpLater(owner);
    return true;
  }

  private push(owner: Owner, { recipient }: SessionRecord, seq: number, entry: Uint8Array): void {
    const credit = Math.min(owner.credit, creditFor(entry.length));
    owner.credit -= credit;
    this.batches.add(owner, recipient, seq, entry, credit);
  }

  /** Pushes the entries [from, to) as far as the credit reaches, and returns their number. */
  private pushRun(
    owner: Owner,
    { recipient }: SessionRecord,
    seq: number,
    run: EntryRun,
    from: number,
    to: number,
  ): number {
    let [end, credit] = [from, 0];
    for (; end < to && credit < owner.credit; end++) credit += creditFor(run.sizeOf(end, end + 1));
    credit = Math.min(credit, owner.credit);
    owner.credit -= credit;
    this.batches.addRun(owner, recipient, seq, run, from, end, credit);
    return end - from;
  }

  /** Has the session's connection told of a repair when the turn has committed. */
  repairDue({ attachment }: SessionRecord): void {
    const owner = this.owners.get(attachment);
    if (owner === undefined) return;
    owner.knowsOfRepair = false;
    this.pumpLater(owner);
  }

  /** Makes the next turn look for stored messages. */
  pumpLater(owner: Owner): void {
    if (owner.isPumping) return;
    owner.isPumping = true;
    this.pumping.push(owner);
  }

  /**
   * Discards this turn's pushes and serves all connections from storage. It is called after a failed transaction or a
   * snapshot.
   */
  reset(): void {
    for (const owner of this.touched) {
      owner.isTouched = false;
      owner.cursor = owner.savedCursor;
      owner.credit = owner.savedCredit;
    }
    this.touched = [];
    this.batches.clear();
    for (const owner of this.owners.values()) {
      owner.knowsOfRepair = false;
      this.pumpLater(owner);
    }
  }

  /** Sends the pushes of a committed turn, and then reads from storage for the connections that are behind. */
  settled(sessions: Sessions, reader: KvReader): void {
    if (this.touched.length > 0) {
      for (const owner of this.touched) owner.isTouched = false;
      this.touched = [];
    }
    let sentBytes = this.batches.bytes;
    this.send();
    // A turn calls this twice. The frame of a round mostly crosses a ring in one piece.
    while (this.pumping.length > 0) {
      this.pump(sessions, reader);
      const { bytes } = this.batches;
      this.send();
      sentBytes += bytes;
      if (bytes <= PUMP_BYTES_MAX || sentBytes > TURN_BYTES_MAX / 2) return;
    }
  }

  /** Tells a connection that it has lost its session, because it would otherwise wait for messages for ever. */
  notifyLost({ peer, attachment }: Owner): void {
    this.owners.delete(attachment);
    writeLost(this.out.begin(peer, OP.INBOX_MESSAGES, 0), attachment);
    this.out.end();
    this.out.sendAll(this.options.send);
    this.send();
  }

  private send(): void {
    this.batches.sendAll(this.options.send);
  }

  /** True if a connection waits for stored messages and its thread can take them now. */
  get behind(): boolean {
    return this.pumping.some(({ peer }) => !this.options.congested(peer));
  }

  private pump(sessions: Sessions, reader: KvReader): void {
    const waiting = this.pumping;
    this.pumping = [];
    let messages = 0;
    for (const [i, owner] of waiting.entries()) {
      if (this.batches.bytes > PUMP_BYTES_MAX || messages > PUMP_TURN_MESSAGES_MAX) {
        // The remaining connections are served first in the next turn.
        this.pumping = waiting.slice(i).concat(this.pumping);
        break;
      }
      owner.isPumping = false;
      const session = sessions.attached.get(owner.attachment);
      if (session === undefined || this.owners.get(owner.attachment) !== owner) continue;
      if (owner.credit > 0 && owner.cursor < session.nextSeq) {
        if (!this.options.congested(owner.peer)) messages += this.pumpOne(owner, session, sessions, reader);
        if (owner.credit > 0 && owner.cursor < session.nextSeq) this.pumpLater(owner);
      }
      if (session.repair === REPAIR.DUE) this.tellOfRepair(owner, session);
    }
  }

  /** The notice needs a sequence number that has been passed, because older releases take it for a plain skip. */
  private tellOfRepair(owner: Owner, { recipient }: SessionRecord): void {
    if (owner.knowsOfRepair || owner.cursor <= 1) return;
    owner.knowsOfRepair = true;
    this.batches.skip(owner, recipient, owner.cursor - 1, true);
  }

  /** Returns the number of messages that were pushed. */
  private pumpOne(owner: Owner, session: SessionRecord, { journal }: Sessions, reader: KvReader): number {
    const { nextSeq, sentSeq } = session;
    let sent = 0;
    let pushedSeq = 0;
    let last = nextSeq - 1;
    const goesOnAfter = (seq: number): boolean => {
      const hasCapacity =
        owner.credit > 0 && sent < PUMP_MESSAGES_MAX && this.batches.bytes <= PUMP_BYTES_MAX;
      if (!hasCapacity) last = seq;
      return hasCapacity;
    };
    const visit: QueueVisitor = (seq, value) => {
      // A message whose delivery may have begun is completed even if it has expired [MQTT-4.3.3-7].
      if (seq > sentSeq && this.isExpired(value)) this.expiredSeqs.push(seq);
      else {
        this.push(owner, session, seq, value);
        sent++;
        pushedSeq = seq;
      }
      return goesOnAfter(seq);
    };
    journal.scan(session, owner.cursor, reader, visit, (seq, run, from, to) => {
      if (run.expiresAtMs <= this.nowMs) {
        for (let at = from; at < to; at++) if (!visit(seq + at - from, run.entry(at))) return false;
        return true;
      }
      const count = this.pushRun(
        owner,
        session,
        seq,
        run,
        from,
        Math.min(to, from + PUMP_MESSAGES_MAX - sent),
      );
      sent += count;
      pushedSeq = seq + count - 1;
      return goesOnAfter(pushedSeq);
    });
    owner.cursor = last + 1;
    // The connection may hold back its replies until `last` arrives, unless the client has finished the whole queue.
    const isAwaited = session.queueMessages > 0 || last > sentSeq;
    if (pushedSeq < last && isAwaited) this.batches.skip(owner, session.recipient, last);
    if (this.expiredSeqs.length === 0) return sent;
    this.options.expired(session, this.expiredSeqs);
    this.expiredSeqs.length = 0;
    return sent;
  }

  private isExpired(value: Uint8Array): boolean {
    return remainingSeconds(lifetimeOf(value), this.nowMs) === 0;
  }
}
