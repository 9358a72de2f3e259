import { assert } from '../base/assert.js';
import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { NO_BYTES, ByteWriter as Writer } from '../base/bytes.js';
import { STATUS } from '../contract/contract.js';
import { INSERT_RESULT } from '../contract/inbox.js';
import {
  InsertOutcome,
  InsertReader,
  readReleased,
  readSeq,
  readSeqCount,
  writeTargetPart,
} from '../contract/inbox-messages.js';
import type { KvWriter } from '../kv/engine.js';
import { prefixEnd, readOrdered53 } from '../kv/keys.js';
import { DATA } from './inbox-keys.js';
import type { Session } from './session.js';
import type { Sessions } from './sessions.js';
import type { Share, Wanted } from './subscribers.js';

export interface InboxLimits {
  readonly queueMessagesMax: number;
  readonly queueBytesMax: number;
  readonly queueDropPolicy: 'newest' | 'oldest';
}

/** Told of each message that is queued for a session with a connection. The bytes are valid during the call. */
export type QueuedSink = (
  session: Session,
  seq: number,
  bytes: Uint8Array,
  start: number,
  end: number,
) => void;

/** What waits for sessions and what they have received. */
export class Queue {
  /** Of the node whose commands are at hand. */
  limits: InboxLimits = { queueMessagesMax: 0, queueBytesMax: 0, queueDropPolicy: 'newest' };
  private readonly sessions: Sessions;
  private readonly onQueued: QueuedSink;
  private readonly insertion = new InsertReader();
  private readonly outcome = new InsertOutcome();

  constructor(sessions: Sessions, onQueued: QueuedSink) {
    this.sessions = sessions;
    this.onQueued = onQueued;
  }

  /** `share`: of those whose subscriptions match, only these. The first has the others as well whom it is for. */
  insert(input: ByteReader, writer: KvWriter, output: ByteWriter, share?: Share): void {
    const insert = this.insertion.over(input);
    const { source, tenant } = insert;
    const outcome = this.outcome.begin(output);
    if (source !== 0) {
      const marked = this.mark(source, insert.packetId, writer);
      if (marked !== STATUS.OK) return outcome.end(marked === STATUS.GONE ? STATUS.GONE : STATUS.OK);
    }
    if (this.sessions.residences.isAway(tenant)) return outcome.end(STATUS.NO_QUORUM);
    const { qos, retain } = insert.message;
    if (insert.isForAll) {
      const subscribers = this.sessions.subscribersOf(tenant);
      for (const wanted of subscribers?.match(insert.topic, qos, retain, insert.publisher, share) ?? []) {
        const result = this.enqueue(tenant, wanted.clientId, partOf(wanted), insert, writer);
        if (result !== INSERT_RESULT.GONE) outcome.add(wanted.clientId, result);
      }
    }
    if (share !== undefined && share.from !== '') return outcome.end(STATUS.OK);
    for (let left = insert.readCount(); left > 0; left--) {
      insert.nextTarget();
      const part = { bytes: input.bytes, start: insert.targetAt, end: insert.targetEnd };
      const { clientId } = insert;
      outcome.add(clientId, this.enqueue(tenant, clientId, part, insert, writer));
    }
    for (let left = insert.readCount(); left > 0; left--) {
      const source32 = insert.nextGroup();
      const wanted = this.sessions.subscribersOf(tenant)?.pick(insert.group, source32, qos, retain);
      const isWanted = wanted !== undefined;
      const result = isWanted
        ? this.enqueue(tenant, wanted.clientId, partOf(wanted), insert, writer)
        : INSERT_RESULT.GONE;
      outcome.add(wanted?.clientId ?? '', result);
    }
    outcome.end(STATUS.OK);
  }

  /** Notes that a QoS 2 message has come, if it has a packet id. GONE: its sender is not attached; LIMIT: it came before. */
  private mark(source: number, packetId: number, writer: KvWriter): number {
    const session = this.sessions.attached.get(source);
    if (session === undefined) return STATUS.GONE;
    if (packetId === 0) return STATUS.OK;
    const mark = this.sessions.keys.received(session.tenant, session.instance, packetId);
    if (writer.get(mark) !== undefined) return STATUS.LIMIT;
    writer.put(mark, NO_BYTES);
    return STATUS.OK;
  }

  private enqueue(
    tenant: string,
    clientId: string,
    part: Extent,
    { messageAt, messageEnd, bytes: from }: InsertReader,
    writer: KvWriter,
  ): number {
    const session = this.sessions.load(tenant, clientId, writer);
    if (session === undefined) return INSERT_RESULT.GONE;
    const { value } = this.sessions;
    value.reset().raw(part.bytes, part.start, part.end).raw(from, messageAt, messageEnd);
    return this.appendValue(session, writer);
  }

  /** Puts the value at the end of the queue. */
  append(session: Session, value: Uint8Array, writer: KvWriter): void {
    this.sessions.value.reset().raw(value);
    this.appendValue(session, writer);
  }

  private appendValue(session: Session, writer: KvWriter): number {
    const { value } = this.sessions;
    const { queueMessagesMax, queueBytesMax, queueDropPolicy } = this.limits;
    const bytes = value.length;
    let result: number = INSERT_RESULT.QUEUED;
    while (session.queueMessages >= queueMessagesMax || session.queueBytes + bytes > queueBytesMax) {
      if (queueDropPolicy === 'newest' || bytes > queueBytesMax || !this.dropOldest(session, writer))
        return INSERT_RESULT.DROPPED_NEWEST;
      result = INSERT_RESULT.DROPPED_OLDEST;
    }
    const seq = session.nextSeq++;
    this.put(session, seq, value.view(), writer);
    if (session.isAttached) this.onQueued(session, seq, value.bytes, 0, bytes);
    return result;
  }

  /** Puts the value into its place. */
  put(session: Session, seq: number, value: Uint8Array, writer: KvWriter): void {
    this.count(session, 1, value.length);
    writer.put(this.sessions.keys.seq(session.tenant, session.instance, DATA.QUEUED, seq), value);
  }

  private count(session: Session, messages: number, bytes: number): void {
    session.queueMessages += messages;
    session.queueBytes += bytes;
    this.sessions.messages += messages;
    this.sessions.bytes += bytes;
    assert(session.queueMessages >= 0 && session.queueBytes >= 0, 'what leaves a queue was counted in');
    this.sessions.touch(session);
  }

  private dropOldest(session: Session, writer: KvWriter): boolean {
    const prefix = this.sessions.keys.data(session.tenant, session.instance).u8(DATA.QUEUED).copy();
    let oldest = -1;
    writer.scan(prefix, prefixEnd(prefix), key => {
      oldest = readOrdered53(key, prefix.length);
      return false;
    });
    return oldest >= 0 && this.unqueue(session, oldest, writer);
  }

  /** Removes a message from the queue; false if it is not there. */
  private unqueue(session: Session, seq: number, writer: KvWriter): boolean {
    const key = this.sessions.keys.seq(session.tenant, session.instance, DATA.QUEUED, seq);
    const value = writer.get(key);
    if (value === undefined) return false;
    this.count(session, -1, -value.length);
    writer.remove(key);
    return true;
  }

  acked(input: ByteReader, writer: KvWriter): void {
    const session = this.sessions.attached.get(input.u53());
    for (let left = readSeqCount(input); left > 0; left--) {
      const seq = readSeq(input);
      if (session !== undefined && !this.unqueue(session, seq, writer))
        writer.remove(this.sessions.keys.seq(session.tenant, session.instance, DATA.OWED, seq));
    }
  }

  received(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const session = this.sessions.attached.get(input.u53());
    output.u8(session === undefined ? STATUS.GONE : STATUS.OK);
    if (session === undefined) return;
    for (let left = readSeqCount(input); left > 0; left--) {
      const seq = readSeq(input);
      this.unqueue(session, seq, writer);
      if (seq < session.nextSeq)
        writer.put(this.sessions.keys.seq(session.tenant, session.instance, DATA.OWED, seq), NO_BYTES);
    }
  }

  released(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const session = this.sessions.attached.get(input.u53());
    output.u8(session === undefined ? STATUS.GONE : STATUS.OK);
    if (session !== undefined)
      writer.remove(this.sessions.keys.received(session.tenant, session.instance, readReleased(input)));
  }
}

interface Extent {
  readonly bytes: Uint8Array;
  readonly start: number;
  readonly end: number;
}

/** What stands in a queue before the message. */
function partOf({ qos, retain, ids }: Wanted): Extent {
  const writer = writeTargetPart(PART.reset(), qos, retain, ids);
  return { bytes: writer.bytes, start: 0, end: writer.length };
}

const PART = new Writer(64);
