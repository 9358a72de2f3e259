/**
 * QoS 0 for absent persistent sessions (`features.queueQos0`, from storage format 12 on).
 *
 * A *QoS 0 copy* is that of a message at QoS 0, or that of any message for a subscription at QoS 0. Publishers send such a
 * message both live and to the ranges (mqtt/dispatch/qos0-inserts.ts). The session's mode says whether its range queues the
 * copy (inbox/state/qos0-queues.ts). A connection changes the mode when it begins and ends (mqtt/delivery/qos0-paths.ts).
 *
 * The change is an INBOX_SUBSCRIBE without filters, whose optional fields are all present and are followed by
 *
 *   u8 QOS0_MODE, [u53 comparedSeq, u53 firstSeq, any number of blob Entry]
 *
 * The reply ends with a further u8 1. A range below version 12 ignores the change, and leaves that byte out.
 */
import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { type QueueLimits, queueFlagsOf, writeSetLimits } from './inbox.js';

export const QOS0_MODE = {
  /** The range never queues a QoS 0 copy. In the other modes, all subscriptions have `OPTION.QUEUES_QOS0`. */
  OFF: 0,
  /** The range queues them once the session is detached. The next ATTACH changes the mode to QUEUED. */
  LIVE: 1,
  /** The range queues them also while the session is attached. */
  QUEUED: 2,
} as const;
export type Qos0Mode = (typeof QOS0_MODE)[keyof typeof QOS0_MODE];

/** The live copies that have arrived after the end of a connection. The queue may lack the first of them. */
export interface LateCopies {
  /** The queue's entries from this sequence number on may be among `entries`. */
  readonly comparedSeq: number;
  /** The mode became QUEUED at this sequence number, so the missing entries belong before it. */
  readonly firstSeq: number;
  readonly entries: readonly Uint8Array[];
}

export interface Qos0Change {
  readonly mode: Qos0Mode;
  readonly late?: LateCopies | undefined;
}

/** Writes the body of the request. It also sets the limits of the queue. */
export function writeQos0Change(
  writer: ByteWriter,
  attachment: number,
  limits: QueueLimits | undefined,
  { mode, late }: Qos0Change,
): void {
  writeSetLimits(writer, attachment, limits, false);
  if (queueFlagsOf(limits) === 0) writer.u8(0);
  writer.u8(mode);
  if (late === undefined) return;
  writer.u53(late.comparedSeq).u53(late.firstSeq);
  for (const entry of late.entries) writer.blob(entry);
}

/** Reads what follows `readQueueReport`. The entries are views of the reader's bytes. */
export function readQos0Change(reader: ByteReader): Qos0Change | undefined {
  if (reader.remaining === 0) return undefined;
  const mode = reader.u8() as Qos0Mode;
  if (reader.remaining === 0) return { mode };
  const late = { comparedSeq: reader.u53(), firstSeq: reader.u53(), entries: [] as Uint8Array[] };
  while (reader.remaining > 0) late.entries.push(reader.blob());
  return { mode, late };
}

/** Returns the sequence number of the next message to be queued, or undefined if the range has ignored the change. */
export function readQos0Reply(reply: ByteReader): number | undefined {
  return reply.remaining > 9 ? reply.u53() : undefined;
}
