import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { hashBytes, hashKeys, mix } from '../topic/hash.js';
import type { MessageHead } from './message.js';
import { readCursors } from './subscription.js';

/**
 * The state of the repair that follows when a full queue has dropped a message with RETAIN. The range sets DUE, and tells the
 * connection (inbox-push.ts). That sets RUNNING before it looks its retained messages up again, and NONE afterwards. A
 * drop in between, or a new connection, sets DUE again.
 *
 * From storage format 17 on, the session keeps the time of the oldest dropped message until the state is NONE again. Only what
 * has been retained since then is repeated. It also keeps a `Missed` for each topic for which that time does not suffice.
 *
 * Only the connection that has queued a message of a lookup can tell whether a live one has outdated it. A connection that
 * begins with DUE therefore skips the unsent ones in its queue that its own repair replaces.
 */
export const REPAIR = { NONE: 0, DUE: 1, RUNNING: 2 } as const;
export type Repair = (typeof REPAIR)[keyof typeof REPAIR];

/** Writes an INBOX_UNSUBSCRIBE without filters and cursors that reports the state of a repair. */
export function writeRepair(writer: ByteWriter, attachment: number, repair: Repair): void {
  writer.u53(attachment).u32(0).u32(0).u8(repair);
}

/** Reads what follows the cursors of an INBOX_UNSUBSCRIBE. */
export function readRepair(reader: ByteReader): Repair | undefined {
  return reader.remaining > 0 ? (reader.u8() as Repair) : undefined;
}

/**
 * The last message with RETAIN that a queue has dropped on a topic. A lookup by time cannot find a deletion, and cannot tell
 * whether a message of QoS 2 was sent, or whether a message is older than a subscription with Retain Handling 2.
 */
export interface Missed {
  readonly publishedAtMs: number;
  /** The sequence number of a displaced message, which may have been pushed before. It is 0 for a refused one. */
  readonly seq: number;
  /** The result of `hashOfMissed`. */
  readonly hash: number;
  readonly isDeletion: boolean;
  /** True for the message of a lookup, which the client may also have got live. */
  readonly isLookedUp: boolean;
}

const IS_DELETION = 1;
const IS_LOOKED_UP = 2;
const CONTENT_KEYS = hashKeys(0);

type Content = Pick<MessageHead, 'propertiesStart' | 'propertiesEnd' | 'payloadStart' | 'payloadEnd'>;

/** Tells the messages of one topic and one millisecond apart. `at` has the offsets in the two buffers. */
export function hashOfMissed(properties: Uint8Array, payload: Uint8Array, at: Content): number {
  const ofProperties = hashBytes(CONTENT_KEYS, properties, at.propertiesStart, at.propertiesEnd);
  return (mix(ofProperties) ^ hashBytes(CONTENT_KEYS, payload, at.payloadStart, at.payloadEnd)) >>> 0;
}

export function writeMissed(writer: ByteWriter, missed: Missed): ByteWriter {
  const flags = (missed.isDeletion ? IS_DELETION : 0) | (missed.isLookedUp ? IS_LOOKED_UP : 0);
  return writer.u53(missed.publishedAtMs).u53(missed.seq).u32(missed.hash).u8(flags);
}

export function readMissed(reader: ByteReader): Missed {
  const [publishedAtMs, seq, hash, flags] = [reader.u53(), reader.u53(), reader.u32(), reader.u8()];
  const [isDeletion, isLookedUp] = [(flags & IS_DELETION) !== 0, (flags & IS_LOOKED_UP) !== 0];
  return { publishedAtMs, seq, hash, isDeletion, isLookedUp };
}

/** The messages that a stored queue owes its session. */
export interface StoredDebt {
  /** The time of the oldest dropped message, or 0 if it is unknown. */
  readonly sinceMs: number;
  /** True if there was no room for some `Missed`. */
  readonly isIncomplete: boolean;
  readonly missed: ReadonlyMap<string, Missed>;
}

/** Writes the rest of the reply to RUNNING: [u53 sinceMs, [u8 isIncomplete, and to the end: text topic, Missed]]. */
export function writeStoredDebt(writer: ByteWriter, { sinceMs, isIncomplete, missed }: StoredDebt): void {
  if (sinceMs > 0) writer.u53(sinceMs);
  if (isIncomplete || missed.size > 0) writer.u8(Number(isIncomplete));
  for (const [topic, one] of missed) writeMissed(writer.text(topic), one);
}

/** Reads that reply, which begins with an empty list of cursors. */
export function readStoredDebt(reply: ByteReader): StoredDebt {
  readCursors(reply);
  const sinceMs = reply.remaining > 0 ? reply.u53() : 0;
  const isIncomplete = reply.remaining > 0 && reply.u8() === 1;
  const missed = new Map<string, Missed>();
  while (reply.remaining > 0) missed.set(reply.text(), readMissed(reply));
  return { sinceMs, isIncomplete, missed };
}

/** A repair that is due when a connection attaches. */
export interface DueRepair {
  /** The time of the oldest dropped message, or 0 if it is unknown. */
  readonly sinceMs: number;
  /** The time until which an earlier connection may have sent messages, or 0 if it is unknown. */
  readonly leftMs: number;
}

/** Writes u8 0 if no repair is due, u8 1 if its times are unknown, and otherwise u8 2, u53 sinceMs, u53 leftMs. */
export function writeDueRepair(writer: ByteWriter, repair: DueRepair | undefined): void {
  if (repair === undefined || repair.sinceMs === 0) writer.u8(repair === undefined ? 0 : 1);
  else writer.u8(2).u53(repair.sinceMs).u53(repair.leftMs);
}

export function readDueRepair(reader: ByteReader): DueRepair | undefined {
  const kind = reader.remaining > 0 ? reader.u8() : 0;
  if (kind < 2) return kind === 0 ? undefined : { sinceMs: 0, leftMs: 0 };
  return { sinceMs: reader.u53(), leftMs: reader.u53() };
}
