/**
 * Defines the requests for persistent sessions, which belong to the whole cluster. An mqtt thread asks the store of its
 * own node, which forwards the request if the node stores no sessions (store-proxy.ts). The connection that owns a
 * session is identified by an `attachment` (u53, never reused). A request from any other connection is answered GONE,
 * or is ignored if it wants no reply. The attachment is thus a fencing token.
 *
 * A session's queue holds QoS 1 and 2 messages in the order of their sequence numbers (u53, from 1). The packet id of a
 * queued message is `(seq - 1) % 65535 + 1`, so it survives reconnects and crashes without being stored. The owner
 * keeps the oldest unfinished message and the newest sent one fewer than 65,535 apart.
 *
 * A reply is sent once a majority of the voters has stored the change. Without a majority, the reply is NO_QUORUM after
 * ten seconds.
 *
 * INBOX_ATTACH
 *   request: tenant, client id, u8 START, u32 expirySeconds (0xFFFFFFFF never), u53 nowMs, u8 PARTS, [text Owner], [Will]
 *   reply:   u8 STATUS, u53 attachment, u8 sessionPresent, u32 n, n × Subscription (now in force),
 *            u32 r, r × u16 packet id (QoS 2 received from the client and not released), u53 nextSeq, u53 sentSeq,
 *            u32 p, p × u53 seq (pending PUBRELs, ascending), [u53 lastQueuedSeq, [u8 1 if a repair is due (queue-repair.ts),
 *            [u32 a, a × (u16 packet id, u8 ANSWER)]]]
 * - A range that keeps answers always sends their list. It omits TAKEN, and its REFUSED ids do not count as received.
 * - lastQueuedSeq names the last message that the PULL will bring, or is 0.
 * - Messages up to sentSeq are sent with DUP. DETACH stores sentSeq; after a crash while attached it is nextSeq - 1.
 * - An expirySeconds of 0 never creates a session. With cleanStart it ends the old session. Without cleanStart it
 *   attaches an existing session, which ends at DETACH. If no session exists, the reply has attachment 0 and nothing is
 *   stored. An expired session counts as absent.
 * - The reply is OWNED if the Owner may not take the stored session (owner.ts), which otherwise passes to that Owner. A
 *   request without an Owner, such as an operator's, takes any session and leaves it to its owner.
 * - OWNED is followed by text Owner, and by u8 1 if the session is abandoned (shortages.ts). A request with the part
 *   ENDS_ABANDONED then ends it. A range below version 16 calls no session abandoned.
 * - In a cluster, nowMs is the time of the CONNECT. The reply is GONE if a newer connection has attached (fence.ts).
 * - The owner sends PULL next. It stays attached until DETACH, or until another connection's ATTACH replaces it, by
 *   which time session-dict has kicked it.
 * - A node without a cluster skips the request if expirySeconds is 0 and the client has nothing stored
 *   (stored-clients.ts).
 *
 * INBOX_OWNER
 *   request: tenant, client id
 *   reply:   u8 STATUS, text Owner, which is NOBODY if the client has no stored session
 * - The reply is current, or else NO_QUORUM.
 *
 * INBOX_PASS
 *   request: tenant, client id, text the new Owner, [text the Owner whose session it must be]
 *   reply:   u8 STATUS, which is GONE if there is no such session
 * - Nothing else of the session changes, and its connection stays.
 *
 * INBOX_DETACH
 *   request: u53 attachment, u32 expirySeconds, u53 nowMs, u8 WILL, u53 sentSeq (the highest seq ever sent to the client)
 *   reply:   u8 STATUS
 * - An expirySeconds of 0 ends the session now.
 * - A kept will fires as INBOX_WILL at now + min(delay, expiry), and is discarded if the client attaches before then
 *   [MQTT-3.1.3-9]. A will that is due, or that a clean start makes due, is published before the ATTACH is answered, so
 *   it never follows the client's new messages.
 *
 * INBOX_SUBSCRIBE
 *   request: u53 attachment, u32 n, n × Subscription, [QueueLimits, [u8 isStalled, [u8 QueueFlags]]]
 *   reply:   u8 STATUS, [u53 sequence number of the next message to be queued, [u8 1 if the QueueFlags were stored]]
 * - QueueLimits stay with the session until another request replaces them. The reply to ATTACH says if there are any.
 * - isStalled says that the client has stopped reading. It lasts until the next such request or ATTACH.
 * - The QueueFlags come last instead of within the QueueLimits, so that a range below version 9 ignores them.
 * - qos0.ts has further fields, for a queue that also holds messages at QoS 0.
 *
 * INBOX_UNSUBSCRIBE
 *   request: u53 attachment, u32 n, n × text filter (as subscribed, with $share/…), [Cursors (subscription.ts),
 *            [u8 REPAIR (queue-repair.ts)]]
 *   reply:   u8 STATUS, [Cursors, [StoredDebt (queue-repair.ts)]]
 * - A cursor is stored with its subscription, if that awaits retained messages. An empty one asks for the stored cursor.
 *
 * INBOX_INSERT
 *   request: tenant, u53 source attachment (0 none), u16 source packet id (0 none), text publisher, u8 isForAll,
 *            Message, u32 n, n × Target, u32 g, g × (text key of a shared group, u32 draw),
 *            [u53 deduplication id (contract/will.ts) or 0, n × text key of the Target's shared group,
 *            [spans (contract/spans.ts)]]
 *   reply:   u8 STATUS, then `Inserted` for each message, u8 TAKES_SOURCES
 * - The message goes to all stored sessions whose ordinary subscriptions match (if isForAll), to the named targets, and
 *   to one stored member of each group.
 * - If isForAll is 2, only the ordinary subscriptions of the client in `publisher` get the message.
 * - A source is a publisher with a persistent session. Once another connection owns that session nothing is inserted,
 *   so the message cannot overtake the client's retransmissions.
 * - A QoS 2 packet id is marked as received once all receivers have the message. No session or group gets such a
 *   message, or a will, twice.
 * - If the reply to ATTACH has listed answers, isForAll may also hold 4 × the ANSWER of the receivers outside the store.
 *   The mark then keeps the message's final answer. A message that finds a mark with another answer than TAKEN is new.
 * - The request may end with spans (spans.ts), and then with the single byte WAITS. That byte says that the publisher
 *   is an MQTT 3 client or a will, and gets no reason code (inbox/insert/waiting-inserts.ts). Empty lists of targets and
 *   groups may be omitted before it.
 * - The Message may be a batch (inbox-messages.ts). If no session matches any of its messages, the reply may have only one
 *   `Inserted`.
 * - After a reply with TAKES_SOURCES, the source may be SEVERAL_SOURCES. A refusal then takes the place of the `Inserted` of
 *   each message that has failed by itself.
 *
 * INBOX_HAS_CAPACITY
 *   request: tenant, client id
 *   reply:   u8 STATUS, which is FULL while the session's publishers must wait
 *
 * INBOX_PULL
 *   request (no reply): u53 attachment, u53 fromSeq (0 continues after the last push), u32 credit
 * - It adds to the connection's credit, within which messages are pushed now and as they arrive. An entry takes one unit for
 *   each CREDIT_BYTES that it begins (inbox-push.ts), or all that is left.
 * - With 0 for both numbers, it says that the connection has ended while its DETACH waits for its messages.
 *
 * INBOX_BATCH
 *   push: u32 e, e × blob Entry (queue-entry.ts),
 *         any number of (u53 attachment, u32 recipient, u32 credit used, u32 n, n × (u53 seq, u32 index, u32 count))
 * - Each triple is a run of deliveries with consecutive sequence numbers and consecutive entries, from that index on.
 * - The recipient is the digest of the session's tenant and client id. A connection of another client is closed.
 * - A part (u53 0, u32 recipient, u32 0, u32 1, u53 attachment, u53 seq) follows the deliveries if the last messages up to
 *   seq have expired or are gone. A thread also has a time-out.
 *
 * INBOX_READ
 *   request: u53 attachment, u32 n, n × u53 seq
 *   reply:   u8 STATUS, n × blob Message, which is empty if the queue has dropped it
 * - It reads messages of an INBOX_BATCH: those with a Reference, and those that the thread could not keep.
 *
 * INBOX_MESSAGES
 *   push: u53 attachment, u32 0
 * - It means that the connection has lost its session.
 *
 * INBOX_ACKED
 *   request (no reply): u53 attachment, u32 n, n × u53 seq, [u32 r, r × u53 seq]
 * - It removes finished messages: after PUBACK or PUBCOMP, or when the owner drops them as expired or too large.
 *   Nothing waits for the removal to be durable.
 * - The second list returns returnable messages to their shared groups, from which the client has unsubscribed.
 *
 * INBOX_RECEIVED
 *   request: u53 attachment, u32 n, n × u53 seq
 *   reply:   u8 STATUS
 * - PUBREC has arrived, so the message's body may be deleted. Its seq stays until INBOX_ACKED.
 *
 * INBOX_RELEASED
 *   request: u53 attachment, u16 packet id, and after a reply with TAKES_SOURCES any number of further ones
 *   reply:   u8 STATUS
 * - The publisher's PUBREL has arrived, so each packet id's received mark is removed.
 *
 * INBOX_WILL
 *   push: tenant, StoredWill (contract/will.ts)
 * - The mqtt thread replies once it has published the will, or has dropped it because its client has lost the right.
 *
 * INBOX_RETURNED
 *   push: tenant, text key of a shared group, any number of (u53 deduplication id as in contract/will.ts, Message)
 * - The mqtt thread replies OK once each message has reached a member of the group, or has been counted as dropped.
 *
 * INBOX_HAS_MEMBER
 *   push: tenant, text key of a shared group
 * - The mqtt thread replies OK if a member is connected to any node, and otherwise GONE.
 *
 * | type | layout |
 * | --- | --- |
 * | QueueLimits | u8 0 for those of the node, or u8 1 (drop the newest) or 2 (the oldest) plus QueueFlags, u53 messages, u53 bytes |
 * | QueueFlags | 4 for `mayGrow`, plus 8 for `waitsWhenFull`; from storage format 15 on, plus 16 + 32 × `strictLimits` |
 * | Subscription | text filter (as subscribed), u8 options, u32 subscription id (0 none) |
 * | Will | u32 delaySeconds, Message, [WillOrigin, [ConnectionStamp]] |
 * | Target | text client id, u8 effective QoS, u8 flags (bit 0: set RETAIN on delivery), u8 s, s × u32 subscription id |
 */

import type { ByteReader, ByteWriter } from '../base/bytes.js';
import type { QueueLimits } from '../base/queue-limits.js';
import type { Owner } from './owner.js';
import { type DueRepair, readDueRepair } from './queue-repair.js';
import { readSubscriptions, type StoredSubscription, writeSubscriptions } from './subscription.js';
import { type StoredWill, writeStoredWill } from './will.js';

export const INSERT_RESULT = {
  QUEUED: 0,
  /** The session does not exist, or the group has no stored member. */
  GONE: 1,
  /** The queue is full and the policy drops the newest. */
  DROPPED_NEWEST: 2,
  /** The message was queued, and the oldest message was dropped to make space. */
  DROPPED_OLDEST: 3,
  /** The queue has used up its part of the budget for connected sessions, or its overflow. From storage format 8 on. */
  OVER_BUDGET: 4,
  /** The message was queued although the queue is full, and publishers must now wait. From storage format 9 on. */
  OVERFLOWED: 5,
  /** The queue has no room for a copy at QoS 0, of which no publisher is told. From storage format 12 on. */
  DROPPED_QOS0: 6,
  /**
   * Like DROPPED_NEWEST, but the session is abandoned (shortages.ts), so no publisher is told. Both leave the same state, and
   * a thread takes an unknown result for DROPPED_NEWEST, so it needs no storage format.
   */
  DROPPED_ABANDONED: 7,
  /** A queue has refused an earlier attempt of the QoS 2 message. It names no session, and is no further drop. */
  REFUSED_BEFORE: 8,
} as const;
export type InsertResult = (typeof INSERT_RESULT)[keyof typeof INSERT_RESULT];

/** The answer to the publisher of a QoS 2 message, and to its repeats. The highest one of all receivers counts. */
export const ANSWER = {
  /** Nothing is kept, because the publisher cannot be told. */
  NONE: 0,
  UNTAKEN: 1,
  TAKEN: 2,
  REFUSED: 3,
} as const;
export type Answer = (typeof ANSWER)[keyof typeof ANSWER];

export function higherAnswer(one: Answer, other: Answer): Answer {
  return one > other ? one : other;
}

/** The last byte of an INBOX_INSERT whose publisher is an MQTT 3 client or a will, and gets no reason code. */
export const WAITS = 1;

/** The ways in which INBOX_DETACH can treat the session's will. */
export const WILL = {
  /** The will is kept, and its delay begins. */
  KEEP: 0,
  DISCARD: 1,
  /** The server is stopping, or has kept a CONNECT waiting. The will fires only if the client does not reconnect within a minute. */
  DEFER: 2,
} as const;

/** The ways in which INBOX_ATTACH starts. */
const START = { RESUME: 0, CLEAN: 1, RESUME_FOLLOWING_LIMIT: 2 } as const;

/** The flags of the optional parts of INBOX_ATTACH. */
const PARTS = { WILL: 1, OWNER: 2, ENDS_ABANDONED: 4 } as const;

export interface AttachRequest {
  readonly tenant: string;
  readonly clientId: string;
  readonly cleanStart: boolean;
  /** True if the client has agreed on no expiry, as in MQTT 3, so that `expirySeconds` is only the present limit. */
  readonly followsLimit?: boolean;
  readonly expirySeconds: number;
  readonly nowMs: number;
  /** True if a Will follows the request ({@link writeWill}). */
  readonly hasWill: boolean;
  readonly owner?: Owner | undefined;
  /** True if an abandoned session of another user is to be ended. */
  readonly endsAbandoned?: boolean;
}

/** Writes the body of INBOX_ATTACH, up to the optional Will. */
export function writeAttach(writer: ByteWriter, request: AttachRequest): void {
  const { tenant, clientId, cleanStart, expirySeconds, nowMs, hasWill, owner } = request;
  const resume = request.followsLimit ? START.RESUME_FOLLOWING_LIMIT : START.RESUME;
  writer
    .text(tenant)
    .text(clientId)
    .u8(cleanStart ? START.CLEAN : resume);
  const parts =
    (hasWill ? PARTS.WILL : 0) |
    (owner === undefined ? 0 : PARTS.OWNER) |
    (request.endsAbandoned ? PARTS.ENDS_ABANDONED : 0);
  writer.u32(expirySeconds).u53(nowMs).u8(parts);
  if (owner !== undefined) writer.text(owner);
}

export function readAttach(reader: ByteReader): AttachRequest {
  const tenant = reader.text();
  const clientId = reader.text();
  const start = reader.u8();
  const expirySeconds = reader.u32();
  const nowMs = reader.u53();
  const parts = reader.u8();
  return {
    tenant,
    clientId,
    cleanStart: start === START.CLEAN,
    followsLimit: start === START.RESUME_FOLLOWING_LIMIT,
    expirySeconds,
    nowMs,
    hasWill: (parts & PARTS.WILL) !== 0,
    owner: (parts & PARTS.OWNER) === 0 ? undefined : reader.text(),
    endsAbandoned: (parts & PARTS.ENDS_ABANDONED) !== 0,
  };
}

/** The fields that follow the status OWNED in the reply to INBOX_ATTACH. */
export interface Owned {
  readonly owner: Owner;
  readonly isAbandoned: boolean;
}

export function writeOwned(writer: ByteWriter, { owner, isAbandoned }: Owned): void {
  writer.text(owner);
  if (isAbandoned) writer.u8(1);
}

export function readOwned(reader: ByteReader): Owned {
  return { owner: reader.text(), isAbandoned: reader.remaining > 0 && reader.u8() === 1 };
}

/** Writes the body of INBOX_OWNER. */
export function writeOwnerRequest(writer: ByteWriter, tenant: string, clientId: string): void {
  writer.text(tenant).text(clientId);
}

export function readOwnerRequest(reader: ByteReader): Pick<AttachRequest, 'tenant' | 'clientId'> {
  return { tenant: reader.text(), clientId: reader.text() };
}

export interface PassRequest {
  readonly tenant: string;
  readonly clientId: string;
  readonly to: Owner;
  readonly from?: Owner | undefined;
}

/** Writes the body of INBOX_PASS. */
export function writePass(writer: ByteWriter, { tenant, clientId, to, from }: PassRequest): void {
  writer.text(tenant).text(clientId).text(to);
  if (from !== undefined) writer.text(from);
}

export function readPass(reader: ByteReader): PassRequest {
  const [tenant, clientId, to] = [reader.text(), reader.text(), reader.text()];
  return { tenant, clientId, to, from: reader.remaining > 0 ? reader.text() : undefined };
}

export function writeWill(writer: ByteWriter, delaySeconds: number, will: StoredWill): void {
  writeStoredWill(writer.u32(delaySeconds), will);
}

/** Reads the delay of a Will, leaving the reader at its Message. */
export function readWillDelay(reader: ByteReader): number {
  return reader.u32();
}

/** The fields that follow the status in the reply to INBOX_ATTACH. */
export interface Attached {
  readonly attachment: number;
  readonly sessionPresent: boolean;
  readonly subscriptions: readonly StoredSubscription[];
  readonly received: readonly number[];
  readonly nextSeq: number;
  readonly sentSeq: number;
  readonly pendingPubrels: readonly number[];
  /** True if the session has queue limits of its own. Its `sessionPresent` is then written as 2. */
  readonly hasQueueLimits?: boolean;
}

export interface AttachReply extends Attached {
  readonly lastQueuedSeq: number;
  readonly repair?: DueRepair;
  /** The answers other than TAKEN, by packet id. It is missing if the range keeps none. */
  readonly answers?: Answers;
}

export type Answers = readonly (readonly [packetId: number, answer: Answer])[];

export function writeAnswers(writer: ByteWriter, answers: Answers): void {
  writer.u32(answers.length);
  for (const [packetId, answer] of answers) writer.u16(packetId).u8(answer);
}

/** The reply to an ATTACH that neither found nor created a session. */
export const NOT_ATTACHED: AttachReply = {
  attachment: 0,
  sessionPresent: false,
  nextSeq: 1,
  sentSeq: 0,
  subscriptions: [],
  received: [],
  pendingPubrels: [],
  lastQueuedSeq: 0,
};

export function writeAttached(writer: ByteWriter, attached: Attached): void {
  const { attachment, sessionPresent, subscriptions, received, nextSeq, sentSeq, pendingPubrels } = attached;
  writer.u53(attachment).u8(attached.hasQueueLimits ? 2 : Number(sessionPresent));
  writeSubscriptions(writer, subscriptions);
  writer.u32(received.length);
  for (const packetId of received) writer.u16(packetId);
  writer.u53(nextSeq).u53(sentSeq).u32(pendingPubrels.length);
  for (const seq of pendingPubrels) writer.u53(seq);
}

export function readAttached(reader: ByteReader): Attached {
  const attachment = reader.u53();
  const presence = reader.u8();
  const sessionPresent = presence > 0;
  const subscriptions = readSubscriptions(reader);
  const received: number[] = [];
  for (let left = reader.u32(); left > 0; left--) received.push(reader.u16());
  const nextSeq = reader.u53();
  const sentSeq = reader.u53();
  const pendingPubrels: number[] = [];
  for (let left = reader.u32(); left > 0; left--) pendingPubrels.push(reader.u53());
  const attached = { attachment, sessionPresent, subscriptions, received, nextSeq, sentSeq, pendingPubrels };
  return presence === 2 ? { ...attached, hasQueueLimits: true } : attached;
}

/** A store that does not name its last queued message is taken to have those that were never sent. */
export function readAttachReply(reader: ByteReader): AttachReply {
  const attached = readAttached(reader);
  const lastSeq = attached.nextSeq - 1;
  const lastUnsentSeq = lastSeq > attached.sentSeq ? lastSeq : 0;
  const reply: AttachReply = Object.assign(attached, {
    lastQueuedSeq: reader.remaining > 0 ? reader.u53() : lastUnsentSeq,
  });
  const repair = readDueRepair(reader);
  if (repair !== undefined) Object.assign(reply, { repair });
  if (reader.remaining === 0) return reply;
  const answers: [number, Answer][] = [];
  for (let left = reader.u32(); left > 0; left--) answers.push([reader.u16(), reader.u8() as Answer]);
  return Object.assign(reply, { answers });
}

export type { QueueLimits };

const DROPS_NEWEST = 1;
const DROPS_OLDEST = 2;
const MAY_GROW = 4;
const WAITS_WHEN_FULL = 8;
const HAS_STRICT_LIMITS = 16;
const STRICT_LIMITS_SHIFT = 5;

export function queueFlagsOf(limits: QueueLimits | undefined): number {
  const strict =
    limits?.strictLimits === undefined ? 0 : HAS_STRICT_LIMITS | (limits.strictLimits << STRICT_LIMITS_SHIFT);
  return (limits?.mayGrow ? MAY_GROW : 0) | (limits?.waitsWhenFull ? WAITS_WHEN_FULL : 0) | strict;
}

/** Takes the reply to INBOX_SUBSCRIBE from behind its status. */
export function hasStoredFlags(reply: ByteReader): boolean {
  return reply.remaining > 8;
}

export function withQueueFlags(limits: QueueLimits, flags: number): QueueLimits {
  return {
    ...limits,
    mayGrow: (flags & MAY_GROW) !== 0,
    waitsWhenFull: (flags & WAITS_WHEN_FULL) !== 0,
    ...((flags & HAS_STRICT_LIMITS) !== 0 && { strictLimits: flags >> STRICT_LIMITS_SHIFT }),
  };
}

export function writeQueueLimits(
  writer: ByteWriter,
  limits: QueueLimits | undefined,
  flags = queueFlagsOf(limits),
): void {
  if (limits === undefined) return void writer.u8(0);
  writer
    .u8((limits.queueDropPolicy === 'newest' ? DROPS_NEWEST : DROPS_OLDEST) | flags)
    .u53(limits.queueMessagesMax)
    .u53(limits.queueBytesMax);
}

export function readQueueLimits(reader: ByteReader): QueueLimits | undefined {
  const policy = reader.u8();
  if (policy === 0) return undefined;
  const queueDropPolicy = (policy & DROPS_NEWEST) !== 0 ? 'newest' : 'oldest';
  return withQueueFlags(
    { queueMessagesMax: reader.u53(), queueBytesMax: reader.u53(), queueDropPolicy },
    policy,
  );
}

/** Appends the optional end of INBOX_SUBSCRIBE. */
export function writeQueueReport(
  writer: ByteWriter,
  limits: QueueLimits | undefined,
  isStalled: boolean,
): void {
  const flags = queueFlagsOf(limits);
  writeQueueLimits(writer, limits, 0);
  writer.u8(Number(isStalled));
  if (flags !== 0) writer.u8(flags);
}

export function readQueueReport(reader: ByteReader) {
  if (reader.remaining === 0) return undefined;
  const limits = readQueueLimits(reader);
  const isStalled = reader.remaining > 0 ? reader.u8() === 1 : undefined;
  return { limits, isStalled, flags: reader.remaining > 0 ? reader.u8() : undefined };
}

export interface DetachRequest {
  readonly attachment: number;
  readonly expirySeconds: number;
  readonly nowMs: number;
  /** The treatment of the will, as one of {@link WILL}. */
  readonly will: number;
  readonly sentSeq: number;
}

/** Writes the body of INBOX_DETACH. */
export function writeDetach(writer: ByteWriter, request: DetachRequest): void {
  const { attachment, expirySeconds, nowMs, will, sentSeq } = request;
  writer.u53(attachment).u32(expirySeconds).u53(nowMs).u8(will).u53(sentSeq);
}

export function readDetach(reader: ByteReader): DetachRequest {
  return {
    attachment: reader.u53(),
    expirySeconds: reader.u32(),
    nowMs: reader.u53(),
    will: reader.u8(),
    sentSeq: reader.u53(),
  };
}

/** Starts the body of INBOX_SUBSCRIBE or INBOX_UNSUBSCRIBE. The caller appends the subscriptions or filters. */
export function writeAttachment(writer: ByteWriter, attachment: number): ByteWriter {
  return writer.u53(attachment);
}

/** Asks where a session's queue ends. The request is an INBOX_SUBSCRIBE without filters, and `readNextSeq` reads its reply. */
export function writeFindQueueEnd(writer: ByteWriter, attachment: number): void {
  writeSubscriptions(writeAttachment(writer, attachment), []);
}

/** Sets the limits of a session's queue. The request is an INBOX_SUBSCRIBE without filters. Only a connection has `isStalled`. */
export function writeSetLimits(
  writer: ByteWriter,
  attachment: number,
  limits: QueueLimits | undefined,
  isStalled?: boolean,
): void {
  writeSubscriptions(writeAttachment(writer, attachment), []);
  if (isStalled === undefined) writeQueueLimits(writer, limits);
  else writeQueueReport(writer, limits, isStalled);
}

/** Reads the sequence number of the next message to be queued from the reply to INBOX_SUBSCRIBE, if the store says it. */
export function readNextSeq(reply: ByteReader): number | undefined {
  return reply.remaining > 0 ? reply.u53() : undefined;
}

/** Reads the attachment with which every request of a connection begins. */
export function readAttachment(reader: ByteReader): number {
  return reader.u53();
}
