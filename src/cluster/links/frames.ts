import { ByteReader, ByteWriter } from '../../common/base/bytes.js';
import { FRAME_BYTES_MAX as RING_FRAME_BYTES_MAX } from '../../common/rings/rings.js';

/**
 * The wire format of a connection between two threads. All numbers are little-endian.
 *
 * A greeting comes first. Each of its messages has a u16 length prefix. A later release may append fields, which an
 * earlier one skips.
 *
 * | opener | acceptor | content |
 * | --- | --- | --- |
 * | HELLO | | the opener's identity, the intended host, and how much of the link's stream it has received |
 * | | WELCOME | how much the acceptor has received, and its proof of the cluster key |
 * | PROOF | | the opener's proof of the cluster key; only now does the acceptor change any state |
 *
 * Frames follow in both directions: u32 length of the body, u8 kind, u8 frame version, u16 sequence number (modulo
 * 65,536), body. The frames of one direction form a byte stream whose positions continue across connections.
 */

/** `SLNK`. */
const MAGIC = 0x4b4e_4c53;
export const NONCE_BYTES = 16;
export const PROOF_BYTES = 32;
/** No greeting is longer, whatever a later release adds. */
export const GREETING_BYTES_MAX = 512;

export interface Hello {
  /** The highest frame version that the sender knows. */
  readonly frameVersion: number;
  readonly from: number;
  readonly to: number;
  /** One of SOLE_THREAD (contract/hosts.ts), or the number of the mqtt thread. */
  readonly shard: number;
  /** The random incarnation of this end of the link. */
  readonly incarnation: number;
  /** The stream position up to which the opener has received on this link. */
  readonly received: number;
  readonly nonce: Uint8Array;
}

export interface Welcome {
  readonly frameVersion: number;
  /** A changed incarnation means that the acceptor has no state of this link. */
  readonly incarnation: number;
  readonly received: number;
  readonly nonce: Uint8Array;
}

const HELLO_BYTES = 4 + 1 + 8 + 8 + 2 + 4 + 8 + NONCE_BYTES;
const WELCOME_BYTES = 4 + 1 + 4 + 8 + NONCE_BYTES;

/** Encodes a HELLO, without its length prefix. */
export function writeHello(hello: Hello): Buffer {
  const writer = new ByteWriter(HELLO_BYTES).u32(MAGIC).u8(hello.frameVersion).f64(hello.from).f64(hello.to);
  writer
    .u16((hello.shard + 1) & 0xffff)
    .u32(hello.incarnation)
    .u53(hello.received);
  return writer.raw(hello.nonce).view();
}

/** Decodes a HELLO. Returns undefined if it is malformed. */
export function readHello(bytes: Buffer): Hello | undefined {
  if (bytes.length < HELLO_BYTES) return undefined;
  const reader = new ByteReader(bytes);
  if (reader.u32() !== MAGIC) return undefined;
  const frameVersion = reader.u8();
  const from = reader.f64();
  const to = reader.f64();
  const shard = ((reader.u16() << 16) >> 16) - 1;
  const incarnation = reader.u32();
  const received = reader.u53();
  if (frameVersion === 0 || incarnation === 0 || !Number.isSafeInteger(received)) return undefined;
  return { frameVersion, from, to, shard, incarnation, received, nonce: reader.raw(NONCE_BYTES) };
}

/** Encodes a WELCOME, without its length prefix and without the proof that follows it. */
export function writeWelcome(welcome: Welcome): Buffer {
  const writer = new ByteWriter(WELCOME_BYTES).u32(MAGIC).u8(welcome.frameVersion).u32(welcome.incarnation);
  return writer.u53(welcome.received).raw(welcome.nonce).view();
}

export function readWelcome(bytes: Buffer): Welcome | undefined {
  if (bytes.length < WELCOME_BYTES) return undefined;
  const reader = new ByteReader(bytes);
  if (reader.u32() !== MAGIC) return undefined;
  const frameVersion = reader.u8();
  const incarnation = reader.u32();
  const received = reader.u53();
  if (frameVersion === 0 || incarnation === 0 || !Number.isSafeInteger(received)) return undefined;
  return { frameVersion, incarnation, received, nonce: reader.raw(NONCE_BYTES) };
}

/** Joins the parts behind a u16 length prefix. */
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
  /** A frame of the link set's user. */
  DATA: 0,
  /** A u53 position up to which the sender has received the other stream. It also serves as a heartbeat. */
  ACK: 1,
} as const;
export const ACK_BYTES = HEADER_BYTES + 8;

export function writeHeader(
  bytes: Buffer,
  at: number,
  length: number,
  kind: number,
  frameVersion: number,
  number: number,
): void {
  writeLength(bytes, at, length);
  bytes[at + 4] = kind;
  bytes[at + 5] = frameVersion;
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
