/**
 * The format of a redo log: records from the start of the file on, and the log's id in its last bytes. A record is
 *
 *   8 bytes id, u32 crc32c of the rest, u53 commit, u32 number, u32 flushed, u32 length, changes (write-buffer.ts)
 *
 * The id is random and never leaves the data directory, so a reader finds records by searching for it, and no stored
 * payload can pass for one. The file is overwritten from its start after each commit of the database.
 *
 * Each block of a new file begins with the id too, so the id occurs at short intervals in every log, and a long stretch
 * without it has been erased. Such a log ends with the id twice; one of release 0.5.0 is filled with zeros instead.
 */
import { ByteReader, type ByteWriter } from '../../base/bytes.js';
import { crc32c } from './crc32c.js';

export const LOG_ID_BYTES = 8;
export const RECORD_HEAD_BYTES = 32;
/**
 * A record has at most 64 KiB. A power cut may remove the ids of a few records in a row, by keeping only some of their
 * blocks, but hardly those of eight of the largest.
 */
const ERASED_BYTES = 512 * 1024;
const CHECKED_AT = LOG_ID_BYTES + 4;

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

/** Returns a view of the encoded record. */
export function encodeRecord(writer: ByteWriter, head: RecordHead, changes: Uint8Array): Uint8Array {
  writer.reset().raw(head.id).u32(0).u53(head.commit).u32(head.number).u32(head.flushed).blob(changes);
  writer.bytes.writeUInt32LE(crc32c(writer.bytes, CHECKED_AT, writer.length), LOG_ID_BYTES);
  return writer.view();
}

/** Yields the records that match their checksums, of any commit. */
function* intactRecords(file: Buffer, id: Uint8Array): Generator<RedoRecord> {
  for (let at = file.indexOf(id); at >= 0 && at + RECORD_HEAD_BYTES <= file.length; ) {
    const reader = new ByteReader(file, at + LOG_ID_BYTES);
    const [checksum, commit, number, flushed] = [reader.u32(), reader.u53(), reader.u32(), reader.u32()];
    const end = at + RECORD_HEAD_BYTES + reader.u32();
    const isIntact = end <= file.length && crc32c(file, at + CHECKED_AT, end) === checksum;
    if (isIntact) yield { id, commit, number, flushed, changes: file.subarray(reader.position, end), end };
    at = file.indexOf(id, isIntact ? end : at + 1);
  }
}

export interface LogContents {
  /** The records to replay, in order. They have gaps only if the log is damaged. */
  readonly records: readonly RedoRecord[];
  /** Says what is wrong, if the log may lack a record that was flushed. */
  readonly damage: string | undefined;
}

/**
 * Finds the records that follow `commit`. A power cut keeps any of the unflushed records, so the log ends at the first
 * gap. A gap is damage only if a later record says that it had been flushed.
 */
export function readLog(file: Buffer, id: Uint8Array, commit: number): LogContents {
  const all = [...intactRecords(file, id)];
  const current = all.filter(record => record.commit === commit);
  const flushed = current.at(-1)?.flushed ?? 0;
  const missing = flushed - current.filter(({ number }) => number < flushed).length;
  const records = current.filter(({ number }, at) => number <= at + missing);
  if (!file.subarray(-LOG_ID_BYTES).equals(id))
    return { records, damage: 'it is missing, cut short, or belongs to another database' };
  if (all.some(record => record.commit > commit))
    return { records, damage: 'it is newer than the data file' };
  if (missing > 0) return { records, damage: `it lacks ${missing} of ${flushed} flushed records` };
  const isErased = isErasedAt(file, id, records.at(-1)?.end ?? 0);
  return { records, damage: isErased ? 'the part behind its last intact record is erased' : undefined };
}

function isErasedAt(file: Buffer, id: Uint8Array, position: number): boolean {
  const hasIdInEachBlock = file.subarray(-2 * LOG_ID_BYTES, -LOG_ID_BYTES).equals(id);
  return hasIdInEachBlock && file.indexOf(id, position) - position > ERASED_BYTES;
}
