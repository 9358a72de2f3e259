import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { readCursors } from './subscription.js';

/**
 * The state of the repair that follows when a full queue has dropped a message with RETAIN. The range sets DUE, and tells the
 * connection (inbox-push.ts). That sets RUNNING before it looks its retained messages up again, and NONE afterwards. A
 * drop in between, or a new connection, sets DUE again.
 *
 * From storage format 17 on, the session keeps the time of the oldest dropped message until the state is NONE again. Only what
 * has been retained since then is repeated.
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

/** Reads the reply to such a report: no cursors, and [u53 the time of the oldest dropped message]. An unknown time is 0. */
export function readRepairSince(reply: ByteReader): number {
  readCursors(reply);
  return reply.remaining > 0 ? reply.u53() : 0;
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
