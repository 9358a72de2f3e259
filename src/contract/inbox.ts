/**
 * Persistent sessions. They are those of the whole cluster; an mqtt thread asks the store of its own node,
 * which has another's answer where it keeps none (store-proxy.ts). A connection that
 * has a session is an `attachment` (u53, never used again). What another one says is answered GONE, or ignored when it
 * wants no answer.
 *
 * Queue: QoS 1 and 2 messages in the order of their sequence numbers (u53, from 1). The packet id of a queued
 * message is `(seq - 1) % 65535 + 1`, so it survives reconnects and crashes without being stored; the owner keeps
 * less than 65,535 between the oldest message not finished and the newest sent.
 *
 * A reply comes when what was asked is kept by a majority of those who vote; without one it is NO_QUORUM after ten seconds.
 *
 * INBOX_ATTACH       request: tenant, client id, u8 cleanStart, u32 expirySeconds (0xFFFFFFFF never), u53 nowMs,
 *                             u8 hasWill, [Will]
 *                    reply:   u8 STATUS, u53 attachment, u8 sessionPresent, u32 n, n × Subscription (now in force),
 *                             u32 r, r × u16 received packet ids (QoS 2 from the client, not released),
 *                             u53 nextSeq, u53 sentSeq (messages up to it are sent with DUP; kept by DETACH, and
 *                             nextSeq - 1 after a crash while attached), u32 p, p × u53 seqs with PUBREC received
 *                             (PUBREL owed), ascending
 *                    expirySeconds 0 never creates a session: with cleanStart the old one is ended, without it an
 *                    existing one is attached and ends at DETACH; where none exists the reply has attachment 0, and
 *                    nothing is stored. An expired session counts as absent. The owner then PULLs. The connection stays
 *                    attached until DETACH; an ATTACH by another one replaces it (session-dict has kicked the former).
 *                    On a lone node it is not asked with expirySeconds 0 for a client that has nothing stored (stored-clients.ts).
 * INBOX_DETACH       request: u53 attachment, u32 expirySeconds, u53 nowMs, u8 WILL, u53 sentSeq (highest seq ever sent to the client); expirySeconds 0 ends the session now
 *                    reply:   u8 STATUS
 *                    A will that is kept fires at now + min(delay, expiry) as INBOX_WILL; attached again before
 *                    that, it is discarded [MQTT-3.1.3-9]. One that is due, or that a clean start makes due, is published
 *                    before the ATTACH is answered, so it never comes after what the client says then.
 * INBOX_SUBSCRIBE    request: u53 attachment, u32 n, n × Subscription; reply: u8 STATUS
 * INBOX_UNSUBSCRIBE  request: u53 attachment, u32 n, n × text filter (as subscribed, with $share/…); reply: u8 STATUS
 * INBOX_INSERT       request: tenant, u53 source attachment (0 none), u16 source packet id (0 none), text publisher, u8 isForAll,
 *                             Message, u32 n, n × Target, u32 g, g × (text key of a shared group, u32 draw),
 *                             [u53 number of a will (contract/will.ts) or 0, n × text key of the Target's shared group]
 *                    reply:   u8 STATUS, then `Inserted`
 *                    It goes to all stored sessions whose ordinary subscriptions match (isForAll), to those that are named,
 *                    and to one stored member of each group.
 *                    With a source (a publisher with a persistent session) nothing is inserted once another connection has
 *                    that session: what its client sends again there is not to be overtaken. A packet id (of QoS 2) is
 *                    marked received when all have the message. Nobody gets such a message or a will twice, nor does a group.
 * INBOX_PULL         request (no reply): u53 attachment, u53 fromSeq (0: go on where the last push ended), u32 credit
 *                    grants `credit` more messages; pushes follow as INBOX_MESSAGES, now and when messages come.
 * INBOX_MESSAGES     push: u53 attachment, u32 n, n × Queued, in order. None: the session is not this connection's any more.
 * INBOX_ACKED        request (no reply): u53 attachment, u32 n, n × u53 seq: finished (PUBACK, PUBCOMP, or dropped by
 *                    the owner as expired or too large): removed; need not be kept before anything.
 * INBOX_RECEIVED     request: u53 attachment, u32 n, n × u53 seq: PUBREC came; the message's body may go, the seq stays
 *                    until ACKED. reply: u8 STATUS.
 * INBOX_RELEASED     request: u53 attachment, u16 packet id: PUBREL came from the publisher; the mark goes.
 *                    reply: u8 STATUS.
 * INBOX_WILL         push: tenant, Message; reply when published.
 *
 * Subscription: text filter (as subscribed), u8 options, u32 subscription id (0 none).
 * Will:         u32 delaySeconds, Message.
 * Target:       text client id, u8 effective QoS, u8 flags (bit 0: RETAIN flag to be set on delivery),
 *               u8 s, s × u32 subscription ids.
 * Queued:       u53 seq, u8 effective QoS, u8 flags (bit 0 retain), u8 s, s × u32 subscription ids, Message.
 */
import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { type Message, writeMessage } from './message.js';
import { readSubscriptions, type Subscription, writeSubscriptions } from './subscription.js';

export const INSERT_RESULT = {
  QUEUED: 0,
  /** No such session, or no stored member of the group. */
  GONE: 1,
  /** The queue is full and the policy drops the newest. */
  DROPPED_NEWEST: 2,
  /** Queued, and the oldest was dropped for it. */
  DROPPED_OLDEST: 3,
} as const;

/** What DETACH says of the will. */
export const WILL = {
  /** Its delay begins. */
  KEEP: 0,
  DISCARD: 1,
  /** The server is being stopped: it is due when the client does not come back in the minute after that. */
  DEFER: 2,
} as const;

export interface AttachRequest {
  readonly tenant: string;
  readonly clientId: string;
  readonly cleanStart: boolean;
  readonly expirySeconds: number;
  readonly nowMs: number;
  /** A Will follows: {@link writeWill}. */
  readonly hasWill: boolean;
}

/** INBOX_ATTACH. */
export function writeAttach(writer: ByteWriter, request: AttachRequest): void {
  const { tenant, clientId, cleanStart, expirySeconds, nowMs, hasWill } = request;
  writer
    .text(tenant)
    .text(clientId)
    .u8(cleanStart ? 1 : 0);
  writer
    .u32(expirySeconds)
    .u53(nowMs)
    .u8(hasWill ? 1 : 0);
}

export function readAttach(reader: ByteReader): AttachRequest {
  return {
    tenant: reader.text(),
    clientId: reader.text(),
    cleanStart: reader.u8() === 1,
    expirySeconds: reader.u32(),
    nowMs: reader.u53(),
    hasWill: reader.u8() === 1,
  };
}

export function writeWill(writer: ByteWriter, delaySeconds: number, message: Message): void {
  writeMessage(writer.u32(delaySeconds), message);
}

/** The delay; the rest is the Message. */
export function readWillDelay(reader: ByteReader): number {
  return reader.u32();
}

/** What INBOX_ATTACH is answered, behind the status. */
export interface Attached {
  readonly attachment: number;
  readonly sessionPresent: boolean;
  readonly subscriptions: readonly Subscription[];
  readonly received: readonly number[];
  readonly nextSeq: number;
  readonly sentSeq: number;
  readonly owed: readonly number[];
}

/** Nothing is stored, and nothing is to be. */
export const NOT_ATTACHED: Attached = {
  ...{ attachment: 0, sessionPresent: false, nextSeq: 1, sentSeq: 0 },
  ...{ subscriptions: [], received: [], owed: [] },
};

export function writeAttached(writer: ByteWriter, attached: Attached): void {
  const { attachment, sessionPresent, subscriptions, received, nextSeq, sentSeq, owed } = attached;
  writer.u53(attachment).u8(sessionPresent ? 1 : 0);
  writeSubscriptions(writer, subscriptions);
  writer.u32(received.length);
  for (const packetId of received) writer.u16(packetId);
  writer.u53(nextSeq).u53(sentSeq).u32(owed.length);
  for (const seq of owed) writer.u53(seq);
}

export function readAttached(reader: ByteReader): Attached {
  const attachment = reader.u53();
  const sessionPresent = reader.u8() === 1;
  const subscriptions = readSubscriptions(reader);
  const received: number[] = [];
  for (let left = reader.u32(); left > 0; left--) received.push(reader.u16());
  const nextSeq = reader.u53();
  const sentSeq = reader.u53();
  const owed: number[] = [];
  for (let left = reader.u32(); left > 0; left--) owed.push(reader.u53());
  return { attachment, sessionPresent, subscriptions, received, nextSeq, sentSeq, owed };
}

export interface DetachRequest {
  readonly attachment: number;
  readonly expirySeconds: number;
  readonly nowMs: number;
  /** One of {@link WILL}. */
  readonly will: number;
  readonly sentSeq: number;
}

/** INBOX_DETACH. */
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

/** INBOX_SUBSCRIBE and INBOX_UNSUBSCRIBE begin with it, and go on with subscriptions or filters. */
export function writeAttachment(writer: ByteWriter, attachment: number): ByteWriter {
  return writer.u53(attachment);
}
