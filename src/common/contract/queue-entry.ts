import { ByteReader, ByteWriter, bufferOf, u32At } from '../base/bytes.js';
import { Message, MessageHead, writeMessage } from './message.js';

/**
 * Encodes the entries of a persistent session's queue. Ranges store them, and pushes carry the same bytes.
 *
 * | type | layout |
 * | --- | --- |
 * | Entry | u8 effective QoS, u8 flags, u8 s, s × u32 subscription id, [text key of a shared group], Message or Reference |
 * | Reference | u48 publishedAtMs (big-endian), u32 expirySeconds, u32 size of the Message, 18 bytes of its digest |
 *
 * A Reference names a *body*: a Message that a store keeps once for many queues (inbox/state/bodies.ts). It begins with the
 * time, so that new bodies have adjacent keys. In a snapshot or an export, the body may follow its Reference.
 */
const FLAG = { RETAIN: 1, SHARED: 2, RETURNABLE: 4, REFERENCE: 8 } as const;
const FLAGS_AT = 1;

export const REFERENCE_BYTES = 32;
const TIME_BYTES = 6;
const SIZE_AT = TIME_BYTES + 4;
const DIGEST_AT = SIZE_AT + 4;
const NO_EXPIRY = 0xffff_ffff;

const READER = new ByteReader();
const HEAD = new MessageHead();

/** The options with which one session receives a message. */
export interface Target {
  readonly qos: number;
  readonly retain: boolean;
  /** The subscription identifiers, of which there are at most 255. */
  readonly ids: readonly number[];
}

/** Writes the fields that precede the Message. A `group` makes the entry returnable. */
export function writeTargetPart(
  writer: ByteWriter,
  qos: number,
  retain: boolean,
  ids: readonly number[],
  isShared = false,
  group = '',
): ByteWriter {
  writer
    .u8(qos)
    .u8((retain ? FLAG.RETAIN : 0) | (isShared ? FLAG.SHARED : 0) | (group === '' ? 0 : FLAG.RETURNABLE))
    .u8(ids.length);
  for (let i = 0; i < ids.length; i++) writer.u32(ids[i]!);
  return group === '' ? writer : writer.text(group);
}

/** The decoded fields that precede the Message. */
export class EntryHead {
  readonly qos: number;
  readonly retain: number;
  /** True if the session gets the message as a member of a shared group. */
  readonly isShared: boolean;
  /** True if INBOX_ACKED can return the message to that group. */
  readonly isReturnable: boolean;
  /** The key of that group, or '' if it is unknown. */
  readonly group: string;
  readonly isReference: boolean;
  readonly ids: number[] | null = null;

  /** Reads up to the Message or Reference. Without `readsGroup`, the group stays unknown. */
  constructor(reader: ByteReader, readsGroup = true) {
    this.qos = reader.u8();
    const flags = reader.u8();
    this.retain = flags & FLAG.RETAIN;
    this.isShared = (flags & FLAG.SHARED) !== 0;
    this.isReturnable = (flags & FLAG.RETURNABLE) !== 0;
    this.isReference = (flags & FLAG.REFERENCE) !== 0;
    for (let left = reader.u8(); left > 0; left--) (this.ids ??= []).push(reader.u32());
    this.group = this.isReturnable && readsGroup ? reader.text() : '';
    if (this.isReturnable && !readsGroup) reader.skip(reader.u32());
  }
}

/** Skips the fields that precede the Message or Reference. */
export function skipTarget(reader: ByteReader): void {
  if (skipToGroup(reader)) reader.skip(reader.u32());
}

/** Skips the start of an entry, and returns true if the key of a group follows. */
function skipToGroup(reader: ByteReader): boolean {
  reader.position++;
  const flags = reader.u8();
  reader.skip(reader.u8() * 4);
  return (flags & FLAG.RETURNABLE) !== 0;
}

/** Returns the offset of an entry's Message or Reference. */
export function messageOffset(entry: Uint8Array): number {
  skipTarget(READER.over(entry));
  return READER.position;
}

/** Returns true for the entry of a shared group's member. */
export function isSharedEntry(entry: Uint8Array): boolean {
  return (entry[FLAGS_AT]! & FLAG.SHARED) !== 0;
}

/** Returns true if the entry's message is sent with the flag RETAIN. */
export function hasRetainFlag(entry: Uint8Array): boolean {
  return (entry[FLAGS_AT]! & FLAG.RETAIN) !== 0;
}

export function qosOfEntry(entry: Uint8Array): number {
  return entry[0]!;
}

export function isQos0Entry(entry: Uint8Array): boolean {
  return entry[0] === 0;
}

/** Returns the size with which an entry counts for limits and quotas. A Reference counts as its Message. */
export function entryBytes(entry: Uint8Array): number {
  if (!isReference(entry)) return entry.length;
  const at = entry.length - REFERENCE_BYTES;
  return at + bodyBytes(entry, at);
}

/** Returns the size of the entry of a message without properties. `group` is the key of a shared group, or empty. */
export function queueEntryBytes(
  ids: readonly number[],
  group: string,
  topic: Uint8Array,
  payloadBytes: number,
): number {
  const writer = writeTargetPart(new ByteWriter(64), 1, false, ids, group !== '', group);
  writeMessage(writer, Object.assign(new Message(), { topic }));
  return writer.length + payloadBytes;
}

export type Lifetime = Pick<Message, 'publishedAtMs' | 'expirySeconds'>;

/** Returns the times of an entry's message. They are valid until the next call. */
export function lifetimeOf(entry: Uint8Array): Lifetime {
  if (isReference(entry)) return bodyLifetime(entry, entry.length - REFERENCE_BYTES);
  skipTarget(READER.over(entry));
  HEAD.read(READER);
  return HEAD;
}

// -- Shared groups ---------------------------------------------------------------------------------------------

/** Returns the key of a returnable entry's shared group, or '' for any other entry. */
export function groupOfEntry(entry: Uint8Array): string {
  return skipToGroup(READER.over(entry)) ? READER.text() : '';
}

// -- References ------------------------------------------------------------------------------------------------

export function isReference(entry: Uint8Array): boolean {
  return (entry[FLAGS_AT]! & FLAG.REFERENCE) !== 0;
}

export function isReferenceAt({ bytes, position }: ByteReader): boolean {
  return (bytes[position + FLAGS_AT]! & FLAG.REFERENCE) !== 0;
}

export function makeReference(message: Uint8Array, digest: Uint8Array): Uint8Array {
  HEAD.read(READER.over(message));
  const reference = Buffer.alloc(REFERENCE_BYTES);
  reference.writeUIntBE(HEAD.publishedAtMs % 2 ** (8 * TIME_BYTES), 0, TIME_BYTES);
  reference.writeUInt32LE(HEAD.expirySeconds < 0 ? NO_EXPIRY : HEAD.expirySeconds, TIME_BYTES);
  reference.writeUInt32LE(message.length, SIZE_AT);
  reference.set(digest.subarray(0, REFERENCE_BYTES - DIGEST_AT), DIGEST_AT);
  return reference;
}

/** Completes an entry of which `writer` holds only the target part. */
export function writeReference(writer: ByteWriter, reference: Uint8Array): ByteWriter {
  writer.bytes[FLAGS_AT]! |= FLAG.REFERENCE;
  return writer.raw(reference);
}

export function referenceIn(entry: Uint8Array): Uint8Array {
  return entry.subarray(entry.length - REFERENCE_BYTES);
}

/** Returns the Reference that ends at `end` as a key for maps. */
export function bodyId(bytes: Uint8Array, end = bytes.length): string {
  return (bytes instanceof Buffer ? bytes : bufferOf(bytes)).toString('latin1', end - REFERENCE_BYTES, end);
}

/** Returns the size of the Message that the Reference at offset `at` names. */
export function bodyBytes(bytes: Uint8Array, at = 0): number {
  return u32At(bytes, at + SIZE_AT);
}

/** Returns the times of the Message that the Reference at offset `at` names. */
export function bodyLifetime(bytes: Uint8Array, at: number): Lifetime {
  let publishedAtMs = 0;
  for (let i = 0; i < TIME_BYTES; i++) publishedAtMs = publishedAtMs * 256 + bytes[at + i]!;
  const seconds = u32At(bytes, at + TIME_BYTES);
  return { publishedAtMs, expirySeconds: seconds === NO_EXPIRY ? -1 : seconds };
}

/** Returns a copy of an entry with `message` in the place of its Reference. */
export function withMessage(entry: Uint8Array, message: Uint8Array): Uint8Array {
  const whole = Buffer.concat([entry.subarray(0, entry.length - REFERENCE_BYTES), message]);
  whole[FLAGS_AT]! &= ~FLAG.REFERENCE;
  return whole;
}

/** Separates an entry of a snapshot or an export from the body behind its Reference, which may be empty. */
export function splitBody(value: Uint8Array): readonly [entry: Uint8Array, body: Uint8Array] {
  const end = messageOffset(value) + REFERENCE_BYTES;
  return [value.subarray(0, end), value.subarray(end)];
}
