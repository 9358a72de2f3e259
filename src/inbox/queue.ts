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
import { type Boundary, contains } from '../kv/kv.js';
import { DATA } from './inbox-keys.js';
import { type Publishers, type Reach, readStamp } from './publishers.js';
import type { Session } from './session.js';
import type { Sessions } from './sessions.js';
import { isWithin, type Share, type Wanted } from './subscribers.js';
import type { Territory } from './territory.js';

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
  private readonly own: Territory;
  private readonly publishers: Publishers;
  private readonly onQueued: QueuedSink;
  private readonly insertion = new InsertReader();
  private readonly outcome = new InsertOutcome();

  constructor(sessions: Sessions, own: Territory, publishers: Publishers, onQueued: QueuedSink) {
    this.own = own;
    this.publishers = publishers;
    this.sessions = sessions;
    this.onQueued = onQueued;
  }

  /** `share`: of those whose subscriptions match, only these. The first has the others as well whom it is for. */
  insert(input: ByteReader, writer: KvWriter, output: ByteWriter, share?: Share): void {
    const insert = this.insertion.over(input);
    const { source, tenant, packetId } = insert;
    const outcome = this.outcome.begin(output);
    let reached: Reach | undefined;
    if (source !== 0) {
      const session = this.sessions.attachedIn(this.own, source);
      if (session === undefined) return outcome.end(STATUS.GONE);
      if (packetId !== 0) {
        const mark = this.sessions.keys.received(session, packetId);
        if (writer.get(mark) !== undefined) return outcome.end(STATUS.OK);
        writer.put(mark, NO_BYTES);
        reached = this.publishers.reachOf(session, packetId, writer);
      }
    }
    if (this.own.residences.isAway(tenant)) return outcome.end(STATUS.NO_QUORUM);
    if (insert.isForAll) this.toSubscribers(tenant, this.among(tenant, share, undefined, reached), writer);
    const isServed = reached !== undefined && reached.named.length >= insert.countNamed();
    if (!isServed && (share === undefined || share.from === '')) {
      this.toTargets(tenant, undefined, writer);
      this.toGroups(tenant, writer);
    }
    outcome.end(STATUS.OK);
  }

  /** The same for some clients of a tenant that lies in several ranges (routing.ts). */
  insertPart(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { publishers } = this;
    const scope = { start: input.blob(), end: input.blob() };
    const stamp = readStamp(input);
    const share = { from: input.text(), to: input.text() };
    const { tenant, packetId, isForAll } = this.insertion.over(input);
    const outcome = this.outcome.begin(output);
    if (stamp !== undefined && !publishers.admits(stamp, writer)) return outcome.end(STATUS.GONE);
    if (this.own.residences.isAway(tenant)) return outcome.end(STATUS.NO_QUORUM);
    const isOnce = stamp !== undefined && packetId !== 0;
    const reached = isOnce ? publishers.reachOf(stamp, packetId, writer) : undefined;
    if (isForAll) this.toSubscribers(tenant, this.among(tenant, share, scope, reached), writer);
    const named = this.toTargets(tenant, this.among(tenant, undefined, scope), writer);
    if (isOnce) publishers.reach(stamp, packetId, { spans: isForAll ? [scope] : [], named }, writer);
    outcome.end(STATUS.OK);
  }

  /** Which clients are meant; undefined for all. */
  private among(tenant: string, share?: Share, scope?: Boundary, reached?: Reach): Among {
    if (share === undefined && scope === undefined && reached === undefined) return undefined;
    return clientId => {
      if (share !== undefined && !isWithin(clientId, share)) return false;
      const key = this.sessions.keys.client(tenant, clientId);
      return (
        (scope === undefined || contains(scope, key)) && !reached?.spans.some(span => contains(span, key))
      );
    };
  }

  private toSubscribers(tenant: string, among: Among, writer: KvWriter): void {
    const { insertion: insert } = this;
    const subscribers = this.sessions.subscribersOf(tenant);
    if (subscribers === undefined) return;
    for (const wanted of subscribers.match(insert, among)) {
      const result = this.enqueue(tenant, wanted.clientId, partOf(wanted), insert, writer);
      if (result !== INSERT_RESULT.GONE) this.outcome.add(wanted.clientId, result);
    }
  }

  /** Gives those that were meant. */
  private toTargets(tenant: string, among: Among, writer: KvWriter): readonly string[] {
    const { insertion: insert } = this;
    let named = NOBODY;
    for (let left = insert.readCount(); left > 0; left--) {
      insert.nextTarget();
      const { clientId, bytes, targetAt: start, targetEnd: end } = insert;
      if (among?.(clientId) === false) continue;
      named = [...named, clientId];
      this.outcome.add(clientId, this.enqueue(tenant, clientId, { bytes, start, end }, insert, writer));
    }
    return named;
  }

  private toGroups(tenant: string, writer: KvWriter): void {
    const { insertion: insert, outcome } = this;
    const { qos, retain } = insert.message;
    for (let left = insert.readCount(); left > 0; left--) {
      const draw = insert.nextGroup();
      const wanted = this.sessions.subscribersOf(tenant)?.pick(insert.group, draw, qos, retain);
      if (wanted === undefined) outcome.add('', INSERT_RESULT.GONE);
      else
        outcome.add(wanted.clientId, this.enqueue(tenant, wanted.clientId, partOf(wanted), insert, writer));
    }
  }

  /** A QoS 2 message has come to all ranges, or is released in all: the session of its publisher is the last to know. */
  mark(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { tenant, clientId, lastAttachment } = readStamp(input)!;
    const session = this.sessions.load(tenant, clientId, writer);
    const isOwn = session?.lastAttachment === lastAttachment && !this.own.residences.isAway(tenant);
    output.u8(isOwn ? STATUS.OK : STATUS.GONE);
    if (!isOwn) return;
    const key = this.sessions.keys.received(session, input.u16());
    if (input.u8() === 1) writer.put(key, NO_BYTES);
    else writer.remove(key);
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

type Among = ((clientId: string) => boolean) | undefined;

const NOBODY: readonly string[] = [];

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
