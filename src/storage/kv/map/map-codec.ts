import { NO_BYTES } from '../../../common/base/bytes.js';
import { readUtf8 } from '../../../common/base/short-text.js';
import { VarintReader, VarintWriter } from '../../../common/base/varint.js';
import { copyOf, prefixEnd, SERVICE } from '../keys.js';

/**
 * This file encodes the requests and answers of a map range, for both sides. Numbers are varints and keys are UTF-8.
 * Both sides accept any bytes: an unreadable request is `malformed`, and an unreadable response is `garbled`.
 *
 *   PUT     version, kind, nowMs, flag, [revision], blob key, blob value
 *   DELETE  version, kind, nowMs, flag, [revision], blob key
 *   GET     version, kind, blob key
 *   LIST    version, kind, blob prefix, blob from, entriesMax, bytesMax, flag whether with values
 *
 * With the flag set, a PUT or DELETE applies only if the entry has the given revision, where 0 means that it must not
 * exist. `from` is the key at which a listing resumes. It includes the service byte, because it also selects the range.
 */
const MAP_VERSION = 1;
export const MAP_KEY_BYTES_MAX = 512;
export const MAP_VALUE_BYTES_MAX = 64 * 1024;
/** The maximum number of entries in one LIST answer. */
export const LIST_ENTRIES_MAX = 1000;
/** The maximum size of the keys and values in one LIST answer. The first entry is always included. */
export const LIST_BYTES_MAX = 256 * 1024;
/** `from` may be the start of a range, so it can be as long as any boundary key. */
const FROM_BYTES_MAX = 4096;

const KIND = { PUT: 1, DELETE: 2, GET: 3, LIST: 4 } as const;
type RequestKind = (typeof KIND)[keyof typeof KIND];

/** The status byte of a response, which follows the version. */
export const MAP_STATUS = {
  PUT: 0,
  DELETED: 1,
  CONFLICT: 2,
  FOUND: 3,
  ABSENT: 4,
  LISTED: 5,
  /** The range has reached its quota of entries or bytes (map.ts). */
  FULL: 6,
  /** The key is not in the range that was asked. */
  OUTSIDE: 7,
  MALFORMED: 8,
  /** The request has an unsupported version. */
  UNSUPPORTED: 9,
} as const;
export type MapStatus = (typeof MAP_STATUS)[keyof typeof MAP_STATUS];

export interface MapEntry {
  readonly key: string;
  /** The revision rises with each change of the key, even if the key was deleted in between. */
  readonly revision: number;
  /** The time of the last change according to the writer's clock, in milliseconds since 1970. */
  readonly modifiedAtMs: number;
  /** The size of the value. */
  readonly bytes: number;
  /** The value, or undefined if only keys were requested. */
  readonly value: Uint8Array | undefined;
}

// -- Encoding requests -----------------------------------------------------------------------------------------

export interface MapPut {
  readonly key: string;
  readonly value: Uint8Array;
  readonly nowMs: number;
  /** The revision that the entry must have, or 0 if the entry must not exist. */
  readonly expected?: number | undefined;
}

export interface MapListRequest {
  readonly prefix: string;
  readonly from: Uint8Array;
  readonly entriesMax: number;
  readonly bytesMax: number;
  readonly withValues: boolean;
}

/** Returns the reason why a string is not a valid key, or undefined if it is valid. */
export function mapKeyError(key: string): string | undefined {
  if (key === '') return 'a key must not be empty';
  return prefixError(key);
}

/** Returns the reason why no key can start with `prefix`, or undefined if the prefix is valid. */
export function prefixError(prefix: string): string | undefined {
  const bytes = Buffer.from(prefix);
  if (bytes.length > MAP_KEY_BYTES_MAX)
    return `a key has at most ${MAP_KEY_BYTES_MAX} bytes, not ${bytes.length}`;
  if (prefix.includes('\0')) return 'a key must not contain U+0000';
  return bytes.toString() === prefix ? undefined : 'a key must not contain an unpaired surrogate';
}

/** Returns the stored form of a map key, which also selects the range. */
export function mapKey(key: string): Uint8Array {
  return Buffer.concat([Uint8Array.of(SERVICE.MAP), Buffer.from(key)]);
}

export function encodePut({ key, value, nowMs, expected }: MapPut): Uint8Array {
  return change(KIND.PUT, nowMs, expected, key, value.length).blob(value).copy();
}

export function encodeDelete({ key, nowMs, expected }: Omit<MapPut, 'value'>): Uint8Array {
  return change(KIND.DELETE, nowMs, expected, key, 0).copy();
}

function change(
  kind: RequestKind,
  nowMs: number,
  expected: number | undefined,
  key: string,
  valueBytes: number,
) {
  const writer = new VarintWriter(64 + key.length * 3 + valueBytes);
  writer.byte(MAP_VERSION).byte(kind).number(nowMs);
  if (expected === undefined) writer.byte(0);
  else writer.byte(1).number(expected);
  return writer.blob(Buffer.from(key));
}

export function encodeGet(key: string): Uint8Array {
  return new VarintWriter(64).byte(MAP_VERSION).byte(KIND.GET).blob(Buffer.from(key)).copy();
}

export function encodeList({ prefix, from, entriesMax, bytesMax, withValues }: MapListRequest): Uint8Array {
  const writer = new VarintWriter(64).byte(MAP_VERSION).byte(KIND.LIST).blob(Buffer.from(prefix));
  return writer
    .blob(from)
    .number(entriesMax)
    .number(bytesMax)
    .byte(withValues ? 1 : 0)
    .copy();
}

// -- Decoding requests -----------------------------------------------------------------------------------------

export type MapCommand =
  | { readonly kind: 'put'; readonly change: Change; readonly value: Uint8Array }
  | { readonly kind: 'delete'; readonly change: Change };

/** The common fields of a PUT and a DELETE. The key includes the service byte. */
export interface Change {
  readonly key: Uint8Array;
  readonly nowMs: number;
  /** The revision that the entry must have, or -1 for an unconditional change. */
  readonly expected: number;
}

export type MapQuery =
  | { readonly kind: 'get'; readonly key: Uint8Array }
  | ({ readonly kind: 'list'; readonly end: Uint8Array } & Omit<MapListRequest, 'prefix'>);

/** A request that could not be decoded, with the status to answer. */
export interface Unread {
  readonly kind: 'unread';
  readonly status: MapStatus;
}

const MALFORMED: Unread = { kind: 'unread', status: MAP_STATUS.MALFORMED };
const UNSUPPORTED: Unread = { kind: 'unread', status: MAP_STATUS.UNSUPPORTED };

export function readCommand(bytes: Uint8Array, start: number, end: number): MapCommand | Unread {
  const reader = new VarintReader(bytes, start, end);
  const kind = readHead(reader);
  if (typeof kind !== 'number') return kind;
  if (kind !== KIND.PUT && kind !== KIND.DELETE) return MALFORMED;
  const nowMs = reader.number();
  const expected = reader.flag() ? reader.number() : -1;
  const key = ownKey(reader.blob());
  const value = kind === KIND.PUT ? reader.blob() : NO_BYTES;
  if (key === undefined || !reader.isDone || value.length > MAP_VALUE_BYTES_MAX) return MALFORMED;
  const change = { key, nowMs, expected };
  return kind === KIND.PUT ? { kind: 'put', change, value } : { kind: 'delete', change };
}

export function readQuery(bytes: Uint8Array, start: number, end: number): MapQuery | Unread {
  const reader = new VarintReader(bytes, start, end);
  const kind = readHead(reader);
  if (typeof kind !== 'number') return kind;
  if (kind === KIND.GET) {
    const key = ownKey(reader.blob());
    return key === undefined || !reader.isDone ? MALFORMED : { kind: 'get', key };
  }
  return kind === KIND.LIST ? readList(reader) : MALFORMED;
}

function readList(reader: VarintReader): MapQuery | Unread {
  const prefix = reader.blob();
  const from = reader.blob();
  const entriesMax = reader.number();
  const bytesMax = reader.number();
  const withValues = reader.flag();
  if (!reader.isDone || !isText(prefix) || from.length > FROM_BYTES_MAX) return MALFORMED;
  if (entriesMax < 1 || entriesMax > LIST_ENTRIES_MAX || bytesMax > LIST_BYTES_MAX) return MALFORMED;
  const start = Buffer.concat([Uint8Array.of(SERVICE.MAP), prefix]);
  const isInside = Buffer.compare(start, from.subarray(0, start.length)) === 0;
  return isInside
    ? { kind: 'list', end: prefixEnd(start), from, entriesMax, bytesMax, withValues }
    : MALFORMED;
}

/** Reads a request's kind, or returns an error status if the header is malformed or has another version. */
function readHead(reader: VarintReader): number | Unread {
  const version = reader.byte();
  const kind = reader.byte();
  if (reader.broken) return MALFORMED;
  return version === MAP_VERSION ? kind : UNSUPPORTED;
}

function ownKey(bytes: Uint8Array): Uint8Array | undefined {
  if (bytes.length === 0 || !isText(bytes)) return undefined;
  return Buffer.concat([Uint8Array.of(SERVICE.MAP), bytes]);
}

/** Checks that the bytes are valid UTF-8 without U+0000, and no longer than a key may be. */
function isText(bytes: Uint8Array): boolean {
  if (bytes.length > MAP_KEY_BYTES_MAX || bytes.includes(0)) return false;
  return Buffer.compare(Buffer.from(readUtf8(bytes, 0)), bytes) === 0;
}

// -- Stored entries --------------------------------------------------------------------------------------------

export interface StoredEntry {
  readonly revision: number;
  readonly modifiedAtMs: number;
  /** The value, as a view into the stored bytes. */
  readonly value: Uint8Array;
}

/** Encodes an entry for storage as version, revision, modifiedAtMs, blob value. */
export function writeStored(
  writer: VarintWriter,
  revision: number,
  nowMs: number,
  value: Uint8Array,
): Uint8Array {
  return writer.reset().byte(STORED_VERSION).number(revision).number(nowMs).blob(value).view();
}

/** Decodes a stored entry, or returns undefined if it has a newer layout. */
export function readStored(bytes: Uint8Array): StoredEntry | undefined {
  const reader = new VarintReader(bytes);
  const version = reader.byte();
  const entry = { revision: reader.number(), modifiedAtMs: reader.number(), value: reader.blob() };
  return version === STORED_VERSION && reader.isDone ? entry : undefined;
}

const STORED_VERSION = 1;

// -- Answers ---------------------------------------------------------------------------------------------------

export type MapResponse =
  | { readonly kind: 'put'; readonly revision: number }
  /** `revision` is the deleted entry's revision, or 0 if the key did not exist. */
  | { readonly kind: 'deleted'; readonly revision: number }
  /**
   * The condition failed and nothing changed. `revision` is the entry's current revision, or 0 if it does not exist.
   */
  | { readonly kind: 'conflict'; readonly revision: number }
  | {
      readonly kind: 'found';
      readonly revision: number;
      readonly modifiedAtMs: number;
      readonly value: Uint8Array;
    }
  | { readonly kind: 'absent' }
  /** `next` is the key at which the listing continues, in this range or the next. It is empty at the end. */
  | { readonly kind: 'listed'; readonly entries: readonly MapEntry[]; readonly next: Uint8Array }
  /** The request was rejected and nothing changed. */
  | { readonly kind: 'full' | 'outside' | 'malformed' | 'unsupported' }
  /** The response could not be decoded. */
  | { readonly kind: 'garbled' };

/** Decodes a response. The result shares no bytes with the input. */
export function decodeMapResponse(bytes: Uint8Array): MapResponse {
  const reader = new VarintReader(bytes);
  const version = reader.byte();
  const response = version === MAP_VERSION ? readResponse(reader, reader.byte() as MapStatus) : GARBLED;
  return reader.isDone ? response : GARBLED;
}

const GARBLED: MapResponse = { kind: 'garbled' };

function readResponse(reader: VarintReader, status: MapStatus): MapResponse {
  switch (status) {
    case MAP_STATUS.PUT:
      return { kind: 'put', revision: reader.number() };
    case MAP_STATUS.DELETED:
      return { kind: 'deleted', revision: reader.number() };
    case MAP_STATUS.CONFLICT:
      return { kind: 'conflict', revision: reader.number() };
    case MAP_STATUS.FOUND: {
      const revision = reader.number();
      const modifiedAtMs = reader.number();
      return { kind: 'found', revision, modifiedAtMs, value: copyOf(reader.blob()) };
    }
    case MAP_STATUS.ABSENT:
      return { kind: 'absent' };
    case MAP_STATUS.LISTED:
      return readListed(reader);
    case MAP_STATUS.FULL:
      return { kind: 'full' };
    case MAP_STATUS.OUTSIDE:
      return { kind: 'outside' };
    case MAP_STATUS.MALFORMED:
      return { kind: 'malformed' };
    case MAP_STATUS.UNSUPPORTED:
      return { kind: 'unsupported' };
    default:
      return GARBLED;
  }
}

function readListed(reader: VarintReader): MapResponse {
  const next = copyOf(reader.blob());
  const withValues = reader.flag();
  const entries: MapEntry[] = [];
  for (let left = reader.count(ENTRY_BYTES_MIN); left > 0 && !reader.broken; left--) {
    const key = readUtf8(reader.blob(), 0);
    const revision = reader.number();
    const modifiedAtMs = reader.number();
    const value = withValues ? copyOf(reader.blob()) : undefined;
    const bytes = value === undefined ? reader.number() : value.length;
    entries.push({ key, revision, modifiedAtMs, bytes, value });
  }
  return { kind: 'listed', entries, next };
}

const ENTRY_BYTES_MIN = 4;
/** Starts a response. The caller appends the fields that belong to the status. */
export function beginResponse(writer: VarintWriter, status: MapStatus): VarintWriter {
  return writer.reset().byte(MAP_VERSION).byte(status);
}

/** Appends one entry to a LISTED answer. */
export function writeEntry(
  writer: VarintWriter,
  key: Uint8Array,
  entry: StoredEntry,
  withValues: boolean,
): void {
  writer.blob(key.subarray(1)).number(entry.revision).number(entry.modifiedAtMs);
  if (withValues) writer.blob(entry.value);
  else writer.number(entry.value.length);
}
