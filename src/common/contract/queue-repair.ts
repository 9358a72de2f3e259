import type { ByteReader, ByteWriter } from '../base/bytes.js';

/**
 * The state of the repair that follows when a full queue has dropped a message with RETAIN. The range sets DUE, and tells the
 * connection (inbox-push.ts). That sets RUNNING before it looks its retained messages up again, and NONE afterwards. A
 * drop in between, or a new connection, sets DUE again.
 *
 * Only the connection that has queued a message of a lookup can tell whether a live one has outdated it. A connection that
 * begins with DUE therefore skips the unsent ones in its queue, which its own repair replaces.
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
