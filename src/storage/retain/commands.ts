/** Encodes the commands of a range of retained messages. A writer starts with the kind, and a reader behind it. */
import { ByteReader, ByteWriter } from '../../common/base/bytes.js';
import { Message, readMessage } from '../../common/contract/message.js';
import type { Placement } from '../../common/contract/placement.js';
import { writePlacement } from '../../common/contract/placement.js';
import { writeRetain } from '../../common/contract/retain.js';
import { writeStep } from '../kv/coprocessor/import-progress.js';
import { readSetter } from './setter.js';

export const RETAIN_COMMAND = { SET: 1, EXPIRE: 2, ADD: 3, PLACE: 4, WILL: 5, SET_BATCH: 6 } as const;

export interface RetainLimits {
  readonly messagesMax: number;
  readonly bytesMax: number;
}

/** The offset of the request in a SET. */
export const SET_HEAD_BYTES = 1 + 8 + 8;

/** Starts a SET, which replaces a topic's message: u53 messagesMax, u53 bytesMax. The body of RETAIN_SET follows [u8 STATUS]. */
export function beginSet(writer: ByteWriter, { messagesMax, bytesMax }: RetainLimits): ByteWriter {
  return writer.u8(RETAIN_COMMAND.SET).u53(messagesMax).u53(bytesMax);
}

/** Starts a SET_BATCH, from storage format 15 on. It has the head of a SET. The body of RETAIN_BATCH follows [u8 STATUS for each]. */
export function beginSetBatch(writer: ByteWriter, { messagesMax, bytesMax }: RetainLimits): ByteWriter {
  return writer.u8(RETAIN_COMMAND.SET_BATCH).u53(messagesMax).u53(bytesMax);
}

export function readSetLimits(reader: ByteReader): { messagesMax: number; bytesMax: number } {
  return { messagesMax: reader.u53(), bytesMax: reader.u53() };
}

/**
 * ADD imports a message, ignoring the limits, unless a newer one exists: step header (kv/coprocessor/import-progress.ts),
 * then tenant and Message, which `RetainReader` reads [u8 STATUS]. A range that does not hold the topic gets only the header.
 * If the stored `value` is a status, a fence follows, whose `sentMs` is the time of the last decision.
 */
export function writeAdd(
  writer: ByteWriter,
  source: number,
  step: number,
  tenant: string,
  value: Uint8Array,
): void {
  writeStep(writer.u8(RETAIN_COMMAND.ADD), source, step);
  const reader = new ByteReader(value);
  const message = readMessage(reader, new Message());
  const setter = readSetter(reader, message.publishedAtMs);
  const fence = setter && { stamp: setter.stamp, setBy: setter.setBy, sentMs: setter.decidedMs };
  writeRetain(writer, tenant, message, 0, undefined, fence);
}

/** WILL stores or deletes the will of an open connection (open-wills.ts), from storage format 15 on. The body of RETAIN_WILL follows. */
export function beginWill(writer: ByteWriter): ByteWriter {
  return writer.u8(RETAIN_COMMAND.WILL);
}

export interface Due {
  readonly tenant: string;
  /** The key of the expired message's `x` entry. */
  readonly key: Uint8Array;
}

/** EXPIRE deletes expired messages: u32 n, n × (tenant, blob key). */
export function writeExpire(writer: ByteWriter, due: readonly Due[]): void {
  writer.u8(RETAIN_COMMAND.EXPIRE).u32(due.length);
  for (const { tenant, key } of due) writer.text(tenant).blob(key);
}

export function readExpire(reader: ByteReader): Due[] {
  return Array.from({ length: reader.u32() }, () => ({ tenant: reader.text(), key: reader.blob() }));
}

/** PLACE takes one step of a tenant's move (kv/coprocessor/placements.ts): Placement, which `readPlacement` reads. */
export function placeCommand(placement: Placement): Uint8Array {
  return writePlacement(new ByteWriter(64).u8(RETAIN_COMMAND.PLACE), placement).view();
}
