/**
 * The format of a redo log: records from the start of the file on, and the log's id in its last bytes. A record is
 *
 *   8 bytes id, u32 checksum of the rest, u53 commit, u32 number, u32 flushed, u32 length, changes (write-buffer.ts)
 *
 * The id is random and never leaves the data directory, so a reader finds records by searching for it, and no stored
 * payload can pass for one. The file is overwritten from its start after each commit of the database, unless it is a
 * segment (io/log-segments.ts).
 *
 * A segment also has records that hold a piece of a value in place of changes. Their body is `u32 0, bytes`, which no
 * changes can be, because no key is empty. The changes that refer to a value follow its pieces, so a replay, which ends at
 * the first gap, never has a pointer without its value.
 *
 * In a stepped log (io/logged-file.ts), the changes of a large write are cut into fragments, which may continue in the next
 * segment. Their body is `u32 0xffffffff, u32 length of all, u32 offset, bytes`. A write counts only with all its fragments.
 *
 * Each block of a new file begins with the id too, so the id occurs at short intervals in every log, and a long stretch
 * without it has been erased. Such a log ends with the id twice. A file without that end is filled with zeros instead.
 */
import { ByteReader, ByteWriter, bufferOf, NO_BYTES, u32At } from '../../../common/base/bytes.js';
import { crc32 } from './crc32.js';
import { crc32c } from './crc32c.js';

export const LOG_ID_BYTES = 8;
export const RECORD_HEAD_BYTES = 32;
export const RECORD_BYTES_MAX = 64 * 1024; // @tiny 1024 8192
/**
 * A power cut may remove the ids of a few records in a row, by keeping only some of their
 * blocks, but hardly those of eight of the largest.
 */
const ERASED_BYTES = 512 * 1024;
const CHECKED_AT = LOG_ID_BYTES + 4;
/** The pieces of a value are short, so that a torn write of a large value leaves many ids. */
const PIECE_BYTES = 16 * 1024;
const PIECE_HEAD_BYTES = RECORD_HEAD_BYTES + 4;
const PIECE_HEAD = new ByteWriter(128);
const FRAGMENT = 0xffff_ffff;
const FRAGMENT_HEAD_BYTES = 12;
/** A pointer is `8 bytes id, u32 segment, u32 position, u32 length, u53 commit`. */
export const POINTER_BYTES = LOG_ID_BYTES + 20;

export interface RecordHead {
  readonly id: Uint8Array;
  /** The commit of the database that the record follows. */
  readonly commit: number;
  /** The number of earlier records since that commit, and how many of them were known to be on disk. */
  readonly number: number;
  readonly flushed: number;
}

export interface RedoRecord extends RecordHead {
  readonly changes: Uint8Array;
  /** The position in the file at which the record ends. */
  readonly end: number;
}

/** Says where a value lies in the segments of a log. The database holds it in place of the value. */
export interface Pointer {
  readonly segment: number;
  /** The position of the first piece in the file. */
  readonly position: number;
  /** The length of the value, without the heads of its pieces. */
  readonly length: number;
  /** The commit that the pieces follow, which tells them from those of another use of the file. */
  readonly commit: number;
}

/** Returns a view of the encoded record. */
export function encodeRecord(writer: ByteWriter, head: RecordHead, changes: Uint8Array): Uint8Array {
  writeHead(writer.reset(), head, head.number).blob(changes);
  writeChecksum(writer, 0);
  return writer.view();
}

/**
 * Passes the records of a value, which follows a short `prefix`, to `write`, and returns their number. The value is not copied,
 * and each part is valid only during the call.
 */
export function encodeValue(
  write: (part: Uint8Array) => void,
  head: RecordHead,
  value: Uint8Array,
  prefix: Uint8Array = NO_BYTES,
): number {
  let count = 0;
  for (let start = -prefix.length; start < value.length; start += PIECE_BYTES) {
    const piece = value.subarray(Math.max(0, start), start + PIECE_BYTES);
    const before = start < 0 ? prefix : NO_BYTES;
    writeHead(PIECE_HEAD.reset(), head, head.number + count++).u32(4 + before.length + piece.length);
    const bytes = PIECE_HEAD.u32(0).raw(before).view();
    bytes.writeUInt32LE(crc32(piece, crc32(bytes.subarray(CHECKED_AT))), LOG_ID_BYTES);
    write(bytes);
    write(piece);
  }
  return count;
}

/**
 * Writes the fragments of `changes` from `start` on in place of the writer's content, as far as they fit into `bytesMax`. Returns
 * their number, and the offset behind them.
 */
export function encodeFragments(
  writer: ByteWriter,
  head: RecordHead,
  changes: Uint8Array,
  start: number,
  bytesMax: number,
): { count: number; end: number } {
  let [count, offset] = [0, start];
  writer.reset();
  while (offset < changes.length) {
    const [at, end] = [writer.length, Math.min(offset + PIECE_BYTES, changes.length)];
    const bodyBytes = FRAGMENT_HEAD_BYTES + end - offset;
    if (at + RECORD_HEAD_BYTES + bodyBytes > bytesMax) break;
    writeHead(writer, head, head.number + count++).u32(bodyBytes);
    writer.u32(FRAGMENT).u32(changes.length).u32(offset).raw(changes, offset, end);
    writeChecksum(writer, at);
    offset = end;
  }
  return { count, end: offset };
}

/** Joins the fragments among the records of a log, and drops the writes that lack one. */
export class FragmentJoiner {
  private readonly joined = new ByteWriter();
  private totalBytes = 0;
  private previous: RecordHead | undefined;

  /** Returns the changes that a record completes, if any. They are valid until the next call. */
  add(record: RedoRecord): Uint8Array {
    const { joined, previous } = this;
    const { changes, commit, number } = record;
    this.previous = record;
    if (u32At(changes, 0) !== FRAGMENT) return changes;
    const [totalBytes, offset] = [u32At(changes, 4), u32At(changes, 8)];
    const isNext = number === (commit === previous?.commit ? previous.number + 1 : 0);
    if (offset === 0 || !isNext || totalBytes !== this.totalBytes) joined.reset();
    this.totalBytes = totalBytes;
    if (offset !== joined.length) return NO_BYTES;
    joined.raw(changes, FRAGMENT_HEAD_BYTES, changes.length);
    return joined.length === totalBytes ? joined.view() : NO_BYTES;
  }
}

function writeHead(writer: ByteWriter, head: RecordHead, number: number): ByteWriter {
  return writer.raw(head.id).u32(0).u53(head.commit).u32(number).u32(head.flushed);
}

function writeChecksum({ bytes, length }: ByteWriter, recordAt: number): void {
  bytes.writeUInt32LE(checksumOf(bytes, recordAt, length), recordAt + LOG_ID_BYTES);
}

/** Changes have a CRC-32C. The pieces of values are most of a busy log, and have the CRC-32 that Node.js computes natively. */
function checksumOf(bytes: Buffer, recordAt: number, end: number): number {
  return isPiece(bytes, recordAt + RECORD_HEAD_BYTES, end)
    ? crc32(bytes.subarray(recordAt + CHECKED_AT, end))
    : crc32c(bytes, recordAt + CHECKED_AT, end);
}

/** Returns the size of the records that hold a value of this length. */
export function encodedBytesOf(length: number): number {
  return length + Math.ceil(length / PIECE_BYTES) * PIECE_HEAD_BYTES;
}

/** Joins the pieces that `pointer` names, given their records. Returns undefined if one of them is damaged. */
export function decodeValue(records: Buffer, id: Uint8Array, pointer: Pointer): Buffer | undefined {
  const pieces = [...intactRecords(records, id)].filter(
    one => one.commit === pointer.commit && isPiece(one.changes),
  );
  const value = Buffer.concat(pieces.map(({ changes }) => changes.subarray(4)));
  return value.length === pointer.length ? value : undefined;
}

/** Returns true if the body of a record holds a piece of a value. */
function isPiece(body: Uint8Array, start = 0, end = body.length): boolean {
  return end - start > 4 && u32At(body, start) === 0;
}

export function encodePointer(id: Uint8Array, { segment, position, length, commit }: Pointer): Uint8Array {
  return new ByteWriter(POINTER_BYTES).raw(id).u32(segment).u32(position).u32(length).u53(commit).view();
}

/** Returns undefined if `stored` is an ordinary value. */
export function decodePointer(id: Uint8Array, stored: Uint8Array): Pointer | undefined {
  if (stored.length !== POINTER_BYTES || !bufferOf(id).equals(stored.subarray(0, LOG_ID_BYTES)))
    return undefined;
  const reader = new ByteReader(stored, LOG_ID_BYTES);
  return { segment: reader.u32(), position: reader.u32(), length: reader.u32(), commit: reader.u53() };
}

/** Yields the records that match their checksums, of any commit. */
function* intactRecords(file: Buffer, id: Uint8Array): Generator<RedoRecord> {
  for (let at = file.indexOf(id); at >= 0 && at + RECORD_HEAD_BYTES <= file.length;) {
    const reader = new ByteReader(file, at + LOG_ID_BYTES);
    const [checksum, commit, number, flushed] = [reader.u32(), reader.u53(), reader.u32(), reader.u32()];
    const end = at + RECORD_HEAD_BYTES + reader.u32();
    const isIntact = end <= file.length && checksumOf(file, at, end) === checksum;
    if (isIntact) yield { id, commit, number, flushed, changes: file.subarray(reader.position, end), end };
    at = file.indexOf(id, isIntact ? end : at + 1);
  }
}

export interface LogContents {
  /** The records with changes to replay, in order. They have gaps only if the log is damaged. */
  readonly records: readonly RedoRecord[];
  /** The number of those records, and of the pieces of values between them. */
  readonly count: number;
  /** The position behind all that a replay needs. */
  readonly end: number;
  /** Says what is wrong, if the log may lack a record that was flushed. */
  readonly damage: string | undefined;
}

/**
 * Finds the records that follow `commit`, which begin at the position `start`. A power cut keeps any of the unflushed
 * records, so the log ends at the first gap. A gap is damage only if a later record says that it had been flushed,
 * or if it lies within the `count` records of a closed extent.
 */
export function readLog(
  file: Buffer,
  id: Uint8Array,
  commit: number,
  start = 0,
  count?: number,
): LogContents {
  const all = [...intactRecords(file, id)];
  const current = all.filter(record => record.commit === commit);
  const flushed = count ?? current.at(-1)?.flushed ?? 0;
  const missing = flushed - current.filter(({ number }) => number < flushed).length;
  const kept = current.filter(({ number }, at) => number <= at + missing);
  const [records, end] = [kept.filter(record => !isPiece(record.changes)), kept.at(-1)?.end ?? start];
  const found = { records, count: kept.length, end };
  if (!file.subarray(-LOG_ID_BYTES).equals(id))
    return { ...found, damage: 'it is missing, cut short, or belongs to another database' };
  if (all.some(record => record.commit > commit))
    return { ...found, damage: 'it is newer than the data file' };
  if (missing > 0) return { ...found, damage: `it lacks ${missing} of ${flushed} flushed records` };
  const isErased = count === undefined && isErasedAt(file, id, end);
  return { ...found, damage: isErased ? 'the part behind its last intact record is erased' : undefined };
}

function isErasedAt(file: Buffer, id: Uint8Array, position: number): boolean {
  const hasIdInEachBlock = file.subarray(-2 * LOG_ID_BYTES, -LOG_ID_BYTES).equals(id);
  return hasIdInEachBlock && file.indexOf(id, position) - position > ERASED_BYTES;
}
