import type { ByteReader, ByteWriter } from '../../base/bytes.js';
import { NO_BYTES } from '../../base/bytes.js';
import { STATUS } from '../../contract/contract.js';
import { INSERT_RESULT } from '../../contract/inbox.js';
import {
  type Addressee,
  type InsertReader,
  readReleased,
  readSeq,
  readSeqCount,
  writeTargetPart,
} from '../../contract/inbox-messages.js';
import type { KvWriter } from '../../kv/engine/engine.js';
import { prefixEnd, readOrdered53 } from '../../kv/keys.js';
import { DATA } from './keys.js';
import { type Publishers, readStamp } from './publisher-dedup.js';
import type { RangeMeta } from './range-meta.js';
import type { Session } from './session.js';
import type { Sessions } from './sessions.js';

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
  private readonly own: RangeMeta;
  private readonly publishers: Publishers;
  private readonly onQueued: QueuedSink;

  constructor(sessions: Sessions, own: RangeMeta, publishers: Publishers, onQueued: QueuedSink) {
    this.own = own;
    this.publishers = publishers;
    this.sessions = sessions;
    this.onQueued = onQueued;
  }

  /** A QoS 2 message has come to all ranges, or is released in all: the session of its publisher is the last to know. */
  mark(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { tenant, clientId, lastAttachment } = readStamp(input)!;
    const session = this.sessions.load(tenant, clientId, writer);
    const isOwn = session?.lastAttachment === lastAttachment && !this.own.placements.isMovedOut(tenant);
    output.u8(isOwn ? STATUS.OK : STATUS.GONE);
    if (!isOwn) return;
    const key = this.sessions.keys.received(session, input.u16());
    if (input.u8() === 1) writer.put(key, NO_BYTES);
    else writer.remove(key);
  }

  /** Gives one of INSERT_RESULT. */
  enqueue(
    tenant: string,
    { clientId, qos, retain, ids }: Omit<Addressee, 'group' | 'draw'>,
    { messageAt, messageEnd, bytes }: InsertReader,
    writer: KvWriter,
  ): number {
    const session = this.sessions.load(tenant, clientId, writer);
    if (session === undefined) return INSERT_RESULT.GONE;
    writeTargetPart(this.sessions.value.reset(), qos, retain, ids).raw(bytes, messageAt, messageEnd);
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
    if (!session.isAttached) session.lastSizes = undefined;
    else if ((session.lastSizes ??= []).push(bytes) > SIZES_MAX) session.lastSizes.shift();
    if (session.isAttached) this.onQueued(session, seq, value.bytes, 0, bytes);
    return result;
  }

  /** Puts the value into its place. */
  put(session: Session, seq: number, value: Uint8Array, writer: KvWriter): void {
    this.sessions.countQueued(session, 1, value.length);
    writer.put(this.sessions.keys.seq(session, DATA.QUEUED, seq), value);
  }

  private dropOldest(session: Session, writer: KvWriter): boolean {
    const prefix = this.sessions.keys.data(session).u8(DATA.QUEUED).copy();
    let oldest = -1;
    writer.scan(prefix, prefixEnd(prefix), key => {
      oldest = readOrdered53(key, prefix.length);
      return false;
    });
    return oldest >= 0 && this.unqueue(session, oldest, writer);
  }

  /** Removes a message from the queue; false if it is not there. */
  private unqueue(session: Session, seq: number, writer: KvWriter): boolean {
    const key = this.sessions.keys.seq(session, DATA.QUEUED, seq);
    const bytes = takeSize(session, seq) ?? writer.get(key)?.length;
    if (bytes === undefined) return false;
    this.sessions.countQueued(session, -1, -bytes);
    writer.remove(key);
    return true;
  }

  acked(input: ByteReader, writer: KvWriter): void {
    const session = this.sessions.attachedIn(this.own, input.u53());
    for (let left = readSeqCount(input); left > 0; left--) {
      const seq = readSeq(input);
      if (session !== undefined && !this.unqueue(session, seq, writer))
        writer.remove(this.sessions.keys.seq(session, DATA.OWED, seq));
    }
  }

  received(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const session = this.sessions.attachedIn(this.own, input.u53());
    output.u8(session === undefined ? STATUS.GONE : STATUS.OK);
    if (session === undefined) return;
    for (let left = readSeqCount(input); left > 0; left--) {
      const seq = readSeq(input);
      this.unqueue(session, seq, writer);
      if (seq < session.nextSeq) writer.put(this.sessions.keys.seq(session, DATA.OWED, seq), NO_BYTES);
    }
  }

  released(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const session = this.sessions.attachedIn(this.own, input.u53());
    output.u8(session === undefined ? STATUS.GONE : STATUS.OK);
    if (session === undefined) return;
    const packetId = readReleased(input);
    writer.remove(this.sessions.keys.received(session, packetId));
    this.publishers.release(session, packetId, writer);
  }
}

const SIZES_MAX = 2048;

/** Of a message that leaves the queue; undefined unless it is the first whose size is known. */
function takeSize(session: Session, seq: number): number | undefined {
  const { lastSizes, nextSeq } = session;
  if (lastSizes === undefined || seq < nextSeq - lastSizes.length) return undefined;
  const size = seq === nextSeq - lastSizes.length ? lastSizes.shift() : undefined;
  if (size === undefined || lastSizes.length === 0) session.lastSizes = undefined;
  return size;
}
