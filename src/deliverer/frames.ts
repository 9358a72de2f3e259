import { ByteReader, ByteWriter } from '../base/bytes.js';
import { FRAME_BYTES_MAX as RING_FRAME_BYTES_MAX } from '../shard/shard.js';

/**
 * What goes over a connection between two threads, written and read side by side. Little-endian throughout.
 *
 * First a greeting, each message with a u16 length before it; who knows more fields than these appends them, and who
 * knows fewer passes over them.
 *
 * | opener | acceptor | |
 * | --- | --- | --- |
 * | HELLO | | who I am, whom I want, what I have of our link |
 * | | WELCOME | what I have of it, and proof that I have the cluster's key |
 * | PROOF | | the same of me; only now anything changes at the acceptor |
 *
 * Then frames both ways: u32 length of the body, u8 kind, u8 level, u16 number (of the frame in its stream, modulo
 * 65,536), body. The bytes of all frames of one direction make a stream whose positions outlive connections.
 */

/** `SLNK`. */
const MAGIC = 0x4b4e_4c53;
export const NONCE_BYTES = 16;
export const PROOF_BYTES = 32;
/** No greeting is longer, whatever a later release adds. */
export const GREETING_BYTES_MAX = 512;

export interface Hello {
  /** The highest level of frames that the sender knows. */
  readonly level: number;
  readonly from: number;
  readonly to: number;
  /** One of SOLE_THREAD (contract/hosts.ts), or the number of the mqtt thread. */
  readonly shard: number;
  /** Which life of this end of the link; random. */
  readonly incarnation: number;
  /** How far the opener has taken what came by this link. */
  readonly received: number;
  readonly nonce: Uint8Array;
}

export interface Welcome {
  readonly level: number;
  /** Other than before: this end knows nothing of the link's past. */
  readonly incarnation: number;
  readonly received: number;
  readonly nonce: Uint8Array;
}

const HELLO_BYTES = 4 + 1 + 8 + 8 + 2 + 4 + 8 + NONCE_BYTES;
const WELCOME_BYTES = 4 + 1 + 4 + 8 + NONCE_BYTES;

/** Without the length. */
export function writeHello(hello: Hello): Buffer {
  const writer = new ByteWriter(HELLO_BYTES).u32(MAGIC).u8(hello.level).f64(hello.from).f64(hello.to);
  writer
    .u16((hello.shard + 1) & 0xffff)
    .u32(hello.incarnation)
    .u53(hello.received);
  return writer.raw(hello.nonce).view();
}

/** Undefined: it is none. */
export function readHello(bytes: Buffer): Hello | undefined {
  if (bytes.length < HELLO_BYTES) return undefined;
  const reader = new ByteReader(bytes);
  if (reader.u32() !== MAGIC) return undefined;
  const level = reader.u8();
  const from = reader.f64();
  const to = reader.f64();
  const shard = ((reader.u16() << 16) >> 16) - 1;
  const incarnation = reader.u32();
  const received = reader.u53();
  if (level === 0 || incarnation === 0 || !Number.isSafeInteger(received)) return undefined;
  return { level, from, to, shard, incarnation, received, nonce: reader.raw(NONCE_BYTES) };
}

/** Without the length, and without the proof that follows. */
export function writeWelcome(welcome: Welcome): Buffer {
  const writer = new ByteWriter(WELCOME_BYTES).u32(MAGIC).u8(welcome.level).u32(welcome.incarnation);
  return writer.u53(welcome.received).raw(welcome.nonce).view();
}

export function readWelcome(bytes: Buffer): Welcome | undefined {
  if (bytes.length < WELCOME_BYTES) return undefined;
  const reader = new ByteReader(bytes);
  if (reader.u32() !== MAGIC) return undefined;
  const level = reader.u8();
  const incarnation = reader.u32();
  const received = reader.u53();
  if (level === 0 || incarnation === 0 || !Number.isSafeInteger(received)) return undefined;
  return { level, incarnation, received, nonce: reader.raw(NONCE_BYTES) };
}

/** The length, then the parts. */
export function framed(...parts: readonly Uint8Array[]): Buffer {
  const length = parts.reduce((sum, part) => sum + part.length, 0);
  const writer = new ByteWriter(2 + length).u16(length);
  for (const part of parts) writer.raw(part);
  return writer.view();
}

export const HEADER_BYTES = 8;
/** One MQTT packet of the largest kind, and its envelope. */
export const FRAME_BYTES_MAX = RING_FRAME_BYTES_MAX;

export const KIND = {
  /** A frame of the thread's own. */
  DATA: 0,
  /** u53: the position up to which this end has taken the other's stream. Also says that the sender lives. */
  ACK: 1,
} as const;
export const ACK_BYTES = HEADER_BYTES + 8;

export function writeHeader(
  bytes: Buffer,
  at: number,
  length: number,
  kind: number,
  level: number,
  number: number,
): void {
  writeLength(bytes, at, length);
  bytes[at + 4] = kind;
  bytes[at + 5] = level;
  bytes[at + 6] = number;
  bytes[at + 7] = number >>> 8;
}

export function writeLength(bytes: Buffer, at: number, length: number): void {
  bytes[at] = length;
  bytes[at + 1] = length >>> 8;
  bytes[at + 2] = length >>> 16;
  bytes[at + 3] = length >>> 24;
}

export function lengthAt(bytes: Uint8Array, at: number): number {
  return (bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24)) >>> 0;
}

export function kindAt(bytes: Uint8Array, at: number): number {
  return bytes[at + 4]!;
}

export function numberAt(bytes: Uint8Array, at: number): number {
  return bytes[at + 6]! | (bytes[at + 7]! << 8);
}
