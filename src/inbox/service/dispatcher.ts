import { type ByteWriter, ByteReader as Reader } from '../../base/bytes.js';
import { OP } from '../../contract/contract.js';
import { countPushed, skipTarget, writeLost, writePush, writeQueued } from '../../contract/inbox-messages.js';
import { Message, readMessage, remainingSeconds } from '../../contract/message.js';
import { FrameBatch, type FrameSender } from '../../kv/coprocessor/frame-batch.js';
import type { KvReader } from '../../kv/engine/engine.js';
import type { Session } from '../state/session.js';
import type { Sessions } from '../state/sessions.js';

/** The delivery state of a connection that owns a session. */
export class Owner {
  /** The connection's mqtt thread, or a negative number for the pull of another gateway (pull-server.ts). */
  readonly peer: number;
  readonly attachment: number;
  /** The sequence number of the next message to push. */
  cursor: number;
  /** The number of messages that the connection may still be sent. */
  credit: number;
  /** True while the connection is listed in `pumping`, waiting for messages to be read from storage. */
  isPumping = false;
  /** True if messages were pushed in this turn. The saved cursor and credit are restored if the transaction fails. */
  isTouched = false;
  savedCursor = 1;
  savedCredit = 0;

  constructor(peer: number, attachment: number, cursor: number, credit: number) {
    this.cursor = cursor;
    this.credit = credit;
    this.peer = peer;
    this.attachment = attachment;
  }

  /**
   * Returns true if a replica with this session can continue the connection's messages. One that is current and cannot has
   * lost writes, and would give new messages sequence numbers that the connection has already passed.
   */
  fits(session: Session | undefined): boolean {
    return session !== undefined && this.cursor <= session.nextSeq;
  }
}

const PUMP_MESSAGES_MAX = 256;
const PUMP_BYTES_MAX = 256 * 1024;
/** Once a turn has produced this much, connections get their messages from storage in later turns. */
const TURN_BYTES_MAX = 1024 * 1024;

export interface DispatcherOptions {
  readonly send: FrameSender;
  /** Returns true while frames for the peer are waiting because its ring or its window is full. */
  readonly congested: (peer: number) => boolean;
  /** Reports queued messages that have expired, so that they are removed like acknowledged ones. */
  readonly expired: (session: Session, seqs: readonly number[]) => void;
}

/**
 * Pushes queued messages from the local replicas, to this node's connections and to other gateways. If a connection is caught up and has
 * credit, a message goes out straight from the log entry that brings it, at the end of the turn. Otherwise the message
 * waits for a PULL and is read back from storage. Each turn reads at most `PUMP_MESSAGES_MAX` messages per connection
 * and `PUMP_BYTES_MAX` in total, and none for a thread whose ring is full.
 *
 * The dispatcher holds no durable state. A client that reconnects to another node is served there, from its first
 * unacknowledged message.
 */
export class Dispatcher {
  private readonly options: DispatcherOptions;
  private readonly owners = new Map<number, Owner>();
  private pumping: Owner[] = [];
  private touched: Owner[] = [];
  private readonly out = new FrameBatch();
  /** The connection and the session of the batch's last frame, and the offset of that frame's count field. */
  private lastPush: Owner | undefined;
  private lastPushed: Session | undefined;
  private lastPushCountAt = 0;
  private readonly value = new Reader();
  private readonly message = new Message();
  private readonly expiredSeqs: number[] = [];
  nowMs = 0;

  constructor(options: DispatcherOptions) {
    this.options = options;
  }

  attach(peer: number, attachment: number, cursor: number, credit: number): Owner {
    const owner = new Owner(peer, attachment, cursor, credit);
    this.owners.set(attachment, owner);
    if (credit > 0) this.pumpLater(owner);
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

  /** Adds to a connection's credit, and sets its cursor unless `fromSeq` is 0. */
  grant(owner: Owner, fromSeq: number, credit: number): void {
    owner.credit += credit;
    if (fromSeq !== 0) owner.cursor = fromSeq;
    this.pumpLater(owner);
  }

  /**
   * Pushes a newly queued message if its connection is caught up. The frame is sent only when the turn has committed.
   */
  queued(session: Session, seq: number, bytes: Uint8Array, start: number, end: number): void {
    const owner = this.owners.get(session.attachment);
    if (owner === undefined || owner.credit === 0) return;
    if (owner.cursor !== seq || owner.isPumping) return this.pumpLater(owner);
    if (this.out.bytes > TURN_BYTES_MAX || this.options.congested(owner.peer)) return this.pumpLater(owner);
    if (!owner.isTouched) {
      owner.isTouched = true;
      owner.savedCursor = owner.cursor;
      owner.savedCredit = owner.credit;
      this.touched.push(owner);
    }
    owner.cursor++;
    owner.credit--;
    writeQueued(this.pushTo(owner, session), seq, bytes, start, end);
    this.out.end();
  }

  /**
   * Returns the frame for a push to `owner`: the last frame if it goes to the same connection, and otherwise a new one.
   */
  private pushTo(owner: Owner, session: Session): ByteWriter {
    const { out } = this;
    if (this.lastPush === owner && this.lastPushed === session) {
      const frame = out.reopen();
      countPushed(frame, this.lastPushCountAt);
      return frame;
    }
    const frame = out.begin(owner.peer, OP.INBOX_MESSAGES, session.recipient);
    this.lastPush = owner;
    this.lastPushed = session;
    this.lastPushCountAt = writePush(frame, owner.attachment);
    return frame;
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
    this.out.clear();
    this.lastPush = undefined;
    for (const owner of this.owners.values()) this.pumpLater(owner);
  }

  /** Sends the pushes of a committed turn, and then reads from storage for the connections that are behind. */
  settled(sessions: Sessions, reader: KvReader): void {
    if (this.touched.length > 0) {
      for (const owner of this.touched) owner.isTouched = false;
      this.touched = [];
    }
    this.send();
    if (this.pumping.length === 0) return;
    this.pump(sessions, reader);
    this.send();
  }

  /** Tells a connection that it has lost its session, because it would otherwise wait for messages for ever. */
  notifyLost({ peer, attachment }: Owner): void {
    this.owners.delete(attachment);
    writeLost(this.out.begin(peer, OP.INBOX_MESSAGES, 0), attachment);
    this.out.end();
    this.send();
  }

  private send(): void {
    this.lastPush = undefined;
    if (this.out.count > 0) this.out.sendAll(this.options.send);
  }

  /** True if a connection waits for stored messages and its thread can take them now. */
  get behind(): boolean {
    return this.pumping.some(({ peer }) => !this.options.congested(peer));
  }

  private pump(sessions: Sessions, reader: KvReader): void {
    const waiting = this.pumping;
    this.pumping = [];
    for (const [i, owner] of waiting.entries()) {
      if (this.out.bytes > PUMP_BYTES_MAX) {
        // The remaining connections are served first in the next turn.
        this.pumping = waiting.slice(i).concat(this.pumping);
        break;
      }
      owner.isPumping = false;
      const session = sessions.attached.get(owner.attachment);
      if (session === undefined || this.owners.get(owner.attachment) !== owner) continue;
      if (owner.credit === 0 || owner.cursor >= session.nextSeq) continue;
      if (!this.options.congested(owner.peer)) this.pumpOne(owner, session, sessions, reader);
      if (owner.credit > 0 && owner.cursor < session.nextSeq) this.pumpLater(owner);
    }
  }

  private pumpOne(owner: Owner, session: Session, { journal }: Sessions, reader: KvReader): void {
    const { nextSeq, sentSeq } = session;
    const countMax = Math.min(owner.credit, PUMP_MESSAGES_MAX);
    let sent = 0;
    let last = nextSeq - 1;
    journal.scan(session, owner.cursor, reader, (seq, value) => {
      if (sent === countMax || this.out.bytes > PUMP_BYTES_MAX) {
        last = seq - 1;
        return false;
      }
      // A message whose delivery may have begun is completed even if it has expired [MQTT-4.3.3-7].
      if (seq > sentSeq && this.isExpired(value)) this.expiredSeqs.push(seq);
      else {
        writeQueued(this.pushTo(owner, session), seq, value);
        this.out.end();
        sent++;
      }
      return true;
    });
    owner.cursor = last + 1;
    owner.credit -= sent;
    if (this.expiredSeqs.length === 0) return;
    this.options.expired(session, this.expiredSeqs);
    this.expiredSeqs.length = 0;
  }

  private isExpired(value: Uint8Array): boolean {
    const reader = this.value.over(value);
    skipTarget(reader);
    return remainingSeconds(readMessage(reader, this.message), this.nowMs) === 0;
  }
}
