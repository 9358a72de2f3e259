/**
 * Encodes the connection that has set a status (contract/fence.ts).
 *
 * The stored Message of a status is followed by ConnectionStamp, u8 SET_BY, [u53 decidedMs, [u53 dueMs]].
 * `dueMs` is written only from storage format 13 on. From format 16 on, a client's status may have a StatusWill in its place.
 */
import { ByteReader, ByteWriter } from '../../common/base/bytes.js';
import {
  type ConnectionStamp,
  readConnectionStamp,
  readStatusWill,
  type StatusWill,
  statusWillBytes,
  writeConnectionStamp,
  writeStatusWill,
} from '../../common/contract/fence.js';
import { MessageHead } from '../../common/contract/message.js';

/** These flags share the byte of SET_BY. A lone node that goes back takes such a status for a will. */
const HAS_WILL = 0x20;
const HAS_LEFT = 0x40;
const IS_CONCURRENT = 0x80;

const READER = new ByteReader();
const HEAD = new MessageHead();

export interface Setter {
  readonly stamp: ConnectionStamp;
  readonly setBy: number;
  /** The time of the latest message that the topic has taken or refused. */
  readonly decidedMs: number;
  /** The time at which a will was due, if that is known. */
  readonly dueMs?: number | undefined;
  /** True once the connection has ended without its will. That is recorded on device topics, and to remove `will`. */
  readonly hasLeft?: boolean;
  /** True if subscribers may rightly end with the message of another client, so that none gets a repeat. */
  readonly isConcurrent?: boolean;
  /** The will of the connection, while that is open. */
  readonly will?: StatusWill | undefined;
}

/** Appends the setter to a stored Message. */
export function writeSetter(value: ByteWriter, setter: Setter): ByteWriter {
  const { stamp, setBy, decidedMs, dueMs, hasLeft, isConcurrent, will } = setter;
  HEAD.read(READER.over(value.bytes));
  writeConnectionStamp(value, stamp).u8(
    setBy | (hasLeft ? HAS_LEFT : 0) | (isConcurrent ? IS_CONCURRENT : 0) | (will ? HAS_WILL : 0),
  );
  if (will !== undefined) return writeStatusWill(value.u53(Math.max(decidedMs, HEAD.publishedAtMs)), will);
  if (dueMs !== undefined) return value.u53(Math.max(decidedMs, HEAD.publishedAtMs)).u53(dueMs);
  return decidedMs > HEAD.publishedAtMs ? value.u53(decidedMs) : value;
}

/** Returns undefined if a stored value is no status. */
export function setterOf(value: Uint8Array): Setter | undefined {
  HEAD.read(READER.over(value));
  return readSetter(READER, HEAD.publishedAtMs);
}

/** Reads the rest of a stored value after its Message. */
export function readSetter(reader: ByteReader, publishedAtMs: number): Setter | undefined {
  const stamp = readConnectionStamp(reader);
  if (stamp === null) return undefined;
  const flags = reader.u8();
  return {
    stamp,
    setBy: flags & ~(HAS_WILL | HAS_LEFT | IS_CONCURRENT),
    hasLeft: (flags & HAS_LEFT) !== 0,
    isConcurrent: (flags & IS_CONCURRENT) !== 0,
    decidedMs: reader.remaining > 0 ? reader.u53() : publishedAtMs,
    will: (flags & HAS_WILL) === 0 ? undefined : readStatusWill(reader),
    dueMs: reader.remaining > 0 ? reader.u53() : undefined,
  };
}

export function publishedAtMsOf(value: Uint8Array): number {
  HEAD.read(READER.over(value));
  return HEAD.publishedAtMs;
}

/** Returns the size of the Message in a stored value. */
export function messageBytesOf(value: Uint8Array): number {
  HEAD.read(READER.over(value));
  return HEAD.payloadEnd;
}

/** Returns the bytes that a will adds to its setter, which include `decidedMs`. */
export function willBytesOf(setter: Setter | undefined): number {
  return setter?.will === undefined ? 0 : 8 + statusWillBytes(setter.will);
}

/** Returns a stored value as a range of version 12 can import it. */
export function movedValueOf(value: Uint8Array): Uint8Array {
  const setter = setterOf(value);
  const moved = new ByteWriter(value.length).raw(value, 0, messageBytesOf(value));
  if (setter === undefined || setter.hasLeft) return moved.view();
  const { stamp, setBy, decidedMs } = setter;
  return writeSetter(moved, { stamp, setBy, decidedMs }).view();
}
