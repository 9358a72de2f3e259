import { assert } from '../../common/base/assert.js';
import { type ByteWriter, bufferOf } from '../../common/base/bytes.js';
import { readUtf8, writeUtf8 } from '../../common/base/short-text.js';

/**
 * The key layout is `service, tenant, 0x00, kind, rest`. A tenant's keys are contiguous, so a range boundary falls
 * between two tenants or inside one. Strings contain no U+0000, so the terminator sorts correctly.
 *
 * The operator's map belongs to no tenant, and its keys are `service, text` (map/map-codec.ts). Per-range counters are
 * stored under `LOCAL, service, range id`. The replicated store keeps its own records under `LOCAL, 0x01`
 * (replicated/records.ts).
 */
export const SERVICE = { MAP: 0x6d, SESSIONS: 0x73, RETAINED: 0x74 } as const;

/** The services that hold the data of tenants. A store serves both unless its node runs only one of their modules. */
export const TENANT_SERVICES: ReadonlySet<number> = new Set([SERVICE.SESSIONS, SERVICE.RETAINED]);

/** These two key kinds are followed by a client id and by a topic. Operators can name such keys in commands. */
export const KIND_CLIENT = 0x7a;
export const KIND_TOPIC = 0x74;

const LOCAL = 0x4c;
/** This byte takes the place of the service in the keys of the store's own records. */
const RECORDS = 0x01;
/** A range id at or above this value is written as this marker, followed by the full id. */
const WIDE_RANGE_ID = 0xffff_ffff;

/** Starts a key of `service` in `tenant`. `tenant` must not hold U+0000. */
export function tenantKey(writer: ByteWriter, service: number, tenant: string, kind: number): ByteWriter {
  writer.reset().u8(service);
  rawText(writer, tenant);
  return writer.u8(0).u8(kind);
}

/** Writes a key that belongs to one range and to no tenant. */
export function localKey(writer: ByteWriter, service: number, rangeId: number, kind: number): ByteWriter {
  return localPrefix(writer, service, rangeId).u8(kind);
}

/** Writes the prefix of a range's {@link localKey} keys. No range's prefix is a prefix of another range's. */
export function localPrefix(writer: ByteWriter, service: number, rangeId: number): ByteWriter {
  bigEndian32(writer.reset().u8(LOCAL).u8(service), Math.min(rangeId, WIDE_RANGE_ID));
  return rangeId < WIDE_RANGE_ID ? writer : ordered53(writer, rangeId);
}

/** Returns the kind of a {@link localKey} of `service`, or undefined for any other key. */
export function localKindOf(key: Uint8Array, service: number): number | undefined {
  if (key[0] !== LOCAL || key[1] !== service) return undefined;
  return key[bufferOf(key).readUInt32BE(2) < WIDE_RANGE_ID ? 6 : 13];
}

/**
 * Writes the key of one of the store's own records, which no coprocessor sees. The layout is `LOCAL, 0x01, kind, range
 * id`, so records of one kind are contiguous. Log records append an index.
 */
export function recordKey(writer: ByteWriter, kind: number, rangeId: number): ByteWriter {
  return ordered53(writer.reset().u8(LOCAL).u8(RECORDS).u8(kind), rangeId);
}

/** Returns the interval that holds all records of one kind. */
export function recordSpan(kind: number): { readonly start: Uint8Array; readonly end: Uint8Array } {
  return { start: Uint8Array.of(LOCAL, RECORDS, kind), end: Uint8Array.of(LOCAL, RECORDS, kind + 1) };
}

/** The offset of the range id in a key made by {@link recordKey}. */
export const RECORD_RANGE_AT = 3;
/** The offset of the first byte after the range id in a record key. */
export const RECORD_REST_AT = 10;

/** Appends UTF-8 text without a length prefix. */
export function rawText(writer: ByteWriter, text: string): ByteWriter {
  writer.reserve(text.length * 3);
  writer.length = writeUtf8(text, writer.bytes, writer.length);
  return writer;
}

/** Appends a u53 as seven big-endian bytes, which sort in numeric order. */
export function ordered53(writer: ByteWriter, value: number): ByteWriter {
  assert(value >= 0 && Number.isSafeInteger(value), 'ordered53 takes a safe non-negative integer');
  const high = Math.floor(value / 0x1_0000_0000);
  writer.reserve(7);
  const { bytes } = writer;
  bytes[writer.length++] = high >>> 16;
  bytes[writer.length++] = high >>> 8;
  bytes[writer.length++] = high;
  return bigEndian32(writer, value >>> 0);
}

function bigEndian32(writer: ByteWriter, value: number): ByteWriter {
  return writer
    .u8((value >>> 24) & 255)
    .u8((value >>> 16) & 255)
    .u8((value >>> 8) & 255)
    .u8(value & 255);
}

/** Reads a number that {@link ordered53} wrote at offset `at`. */
export function readOrdered53(key: Uint8Array, at: number): number {
  const high = (key[at]! << 16) | (key[at + 1]! << 8) | key[at + 2]!;
  const low = (key[at + 3]! << 24) | (key[at + 4]! << 16) | (key[at + 5]! << 8) | key[at + 6]!;
  return high * 0x1_0000_0000 + (low >>> 0);
}

/** Returns the smallest key above all keys that start with `prefix`. Its last byte must not be 0xff. */
export function prefixEnd(prefix: Uint8Array): Uint8Array {
  const end = copyOf(prefix);
  assert(end.length > 0 && end[end.length - 1]! < 0xff, 'a prefix ends below 0xff');
  end[end.length - 1]! += 1;
  return end;
}

/** Compares like `Buffer.compare`, but avoids the native call, which costs more than comparing a few bytes. */
export function compareKeys(one: Uint8Array, other: Uint8Array): number {
  const shared = Math.min(one.length, other.length);
  for (let at = 0; at < shared; at++) if (one[at] !== other[at]) return one[at]! - other[at]!;
  return one.length - other.length;
}

/** Returns the offset of the kind byte, which follows the service, the tenant and the terminator. */
export function kindAt(key: Uint8Array): number {
  return key.indexOf(0) + 1;
}

/** Returns the tenant of a key made by {@link tenantKey}. */
export function tenantOf(key: Uint8Array): string {
  return readUtf8(key, 1, key.indexOf(0));
}

/** Converts bytes to a string with one character per byte, for use as a Map key. */
export function latin1(bytes: Uint8Array): string {
  return bufferOf(bytes).toString('latin1');
}

/** Copies bytes out of a view. `Buffer.slice` would only return another view. */
export function copyOf(bytes: Uint8Array, start = 0, end = bytes.length): Uint8Array {
  return Uint8Array.prototype.slice.call(bytes, start, end);
}
