import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { ShoalError } from '../../../common/base/errors.js';
import { LOG_ID_BYTES } from '../engine/redo-record.js';
import { copyOf } from '../keys.js';

/**
 * The format record is `u32 magic, u32 version`, or `u32 magic, u32 4, u32 version, id` while a redo log is required, or
 * `u32 magic, u32 5, u32 version, id, u32 segment, u32 position` while that log has segments. A stepped log has 6 in
 * place of 5, and adds `u53 commit, u32 number of extents`, and `u32 segment, u32 position, u53 commit, u32 count` for each.
 */
export const KEY_FORMAT = Uint8Array.of(0, 0x66);
const MAGIC = 0x4c414f48;

/** Version 2 added the per-range records of replicated/records.ts. */
export const FORMAT = 2;
/** A database has these versions only while it has a queue journal or a redo log, which older releases would overlook. */
export const FORMAT_WITH_JOURNAL = 3;
const FORMAT_WITH_LOG = 4;
const FORMAT_WITH_SEGMENTS = 5;
const FORMAT_WITH_STEPS = 6;

/** The `count` records that follow one commit in one file of the log, from `position` on. */
export interface Extent {
  readonly segment: number;
  readonly position: number;
  readonly commit: number;
  readonly count: number;
}

export interface Format {
  /** The version that the database has without its log. */
  readonly version: number;
  readonly logId?: Uint8Array | undefined;
  /** The place at which the newest records begin, if the log has segments. They follow `commit`, or else the last commit. */
  readonly start?:
    | { readonly segment: number; readonly position: number; readonly commit?: number }
    | undefined;
  /** The earlier records that a replay needs, if the log is stepped (logged-file.ts). */
  readonly closed?: readonly Extent[] | undefined;
}

export function encodeFormat({ version, logId, start, closed }: Format): Uint8Array {
  const record = new ByteWriter(64).u32(MAGIC);
  if (logId === undefined) return record.u32(version).view();
  if (start === undefined) return record.u32(FORMAT_WITH_LOG).u32(version).raw(logId).view();
  record.u32(closed ? FORMAT_WITH_STEPS : FORMAT_WITH_SEGMENTS);
  record.u32(version).raw(logId).u32(start.segment).u32(start.position);
  if (closed === undefined) return record.view();
  record.u53(start.commit!).u32(closed.length);
  for (const { segment, position, commit, count } of closed)
    record.u32(segment).u32(position).u53(commit).u32(count);
  return record.view();
}

/** Throws SHOAL_STORAGE_CORRUPT or SHOAL_STORAGE_VERSION, with `path` in the message. */
export function decodeFormat(record: Uint8Array | undefined, path: string): Format {
  if (record === undefined) throw new ShoalError('SHOAL_STORAGE_CORRUPT', `${path}: it has no format record`);
  const reader = new ByteReader(copyOf(record));
  if (reader.u32() !== MAGIC)
    throw new ShoalError('SHOAL_STORAGE_CORRUPT', `${path}: another program wrote it`);
  const version = reader.u32();
  if (version > FORMAT_WITH_STEPS)
    throw new ShoalError(
      'SHOAL_STORAGE_VERSION',
      `${path} has format ${version}, but this release supports only up to ${FORMAT_WITH_STEPS}`,
    );
  if (version < FORMAT_WITH_LOG) return { version };
  const format = { version: reader.u32(), logId: reader.raw(LOG_ID_BYTES) };
  if (version === FORMAT_WITH_LOG) return format;
  const readPlace = () => ({ segment: reader.u32(), position: reader.u32() });
  if (version === FORMAT_WITH_SEGMENTS) return { ...format, start: readPlace() };
  const start = { ...readPlace(), commit: reader.u53() };
  const readExtent = () => ({ ...readPlace(), commit: reader.u53(), count: reader.u32() });
  return { ...format, start, closed: Array.from({ length: reader.u32() }, readExtent) };
}
