/** Writes the records of a database that is not in use into a new data file, to compact or to salvage it. */

import { chmodSync, chownSync, renameSync, rmSync, statSync } from 'node:fs';
import { basename, join } from 'node:path';
import { NO_BYTES } from '../../../common/base/bytes.js';
import { ShoalError } from '../../../common/base/errors.js';
import { syncDirectory } from '../../../common/base/io/durable-file.js';
import type { OnProgress } from '../../../common/base/progress.js';
import { decodePointer, FragmentJoiner, LOG_ID_BYTES, readLog } from '../engine/redo-record.js';
import { WriteBuffer } from '../engine/write-buffer.js';
import { copyOf } from '../keys.js';
import { DATA_FILE, DataFile } from './data-file.js';
import { decodeFormat, encodeFormat, FORMAT_WITH_JOURNAL, KEY_FORMAT } from './format.js';
import { checkLmdbFile, type Damage } from './lmdb-check.js';
import { LmdbEngine } from './lmdb-engine.js';
import { type LogSource, replayLog } from './log-replay.js';
import { LogSegments, SHORT_LIVED } from './log-segments.js';
import { readIntactBlocks } from './optional-files.js';
import { logFilesIn } from './redo-log.js';

/** A transaction is committed at this size, because its pages are in memory. */
const TRANSACTION_BYTES = 8 * 1024 * 1024;

/**
 * Replaces the data file with one that has no unused pages, and returns both sizes. The old file stays until the new one
 * is complete and checked. Throws the errors of `LmdbEngine`, and SHOAL_STORAGE_FULL if the copy does not fit.
 */
export async function compactDatabase(
  path: string,
  progressOf?: (step: 'checked' | 'copied' | 'verified') => OnProgress,
  newPageBytes?: number,
): Promise<{ beforeBytes: number; afterBytes: number }> {
  const work = join(path, 'compacting');
  const [file, compacted] = [join(path, DATA_FILE), join(work, DATA_FILE)];
  rmSync(work, { recursive: true, force: true });
  const engine = new LmdbEngine({
    path,
    durability: 'flush',
    mustExist: true,
    onChecked: progressOf?.('checked'),
  });
  const pageBytes = newPageBytes ?? engine.fileSizes().pageBytes;
  await engine.close();
  if (logFilesIn(path).length > 0)
    throw new ShoalError('SHOAL_STORAGE_FULL', `no space left to write ${path}`);
  const { size, mode, uid, gid } = statSync(file);
  try {
    await create(
      work,
      copy => checkLmdbFile(file, { record: putInSteps(copy) }, progressOf?.('copied')),
      pageBytes,
    );
    checkLmdbFile(compacted, undefined, progressOf?.('verified'));
    chmodSync(compacted, mode);
    if (process.getuid?.() === 0) chownSync(compacted, uid, gid);
    renameSync(compacted, file);
    syncDirectory(path);
  } finally {
    rmSync(work, { recursive: true, force: true });
  }
  return { beforeBytes: size, afterBytes: statSync(file).size };
}

/** Copies each intact record of the data file and the log in `path` to a new database in `target`. `path` is only read. */
export function salvageDatabase(
  path: string,
  target: string,
  damaged: (damage: Damage) => void,
  onProgress?: OnProgress,
): Promise<void> {
  return create(target, copy => {
    const commit = checkLmdbFile(join(path, DATA_FILE), { record: putInSteps(copy), damaged }, onProgress);
    if (commit === 0) damaged({ what: 'its data file is missing or empty' });
    const logId = salvageLog(path, commit, copy, damaged);
    if (logId !== undefined) copyValues(path, logId, copy, damaged);
    copy.put(KEY_FORMAT, encodeFormat({ version: FORMAT_WITH_JOURNAL }));
  });
}

/** Applies the intact records of the log that the commit `commit` lacks, and returns the log's id if there is one. */
function salvageLog(
  path: string,
  commit: number,
  copy: DataFile,
  damaged: (damage: Damage) => void,
): Uint8Array | undefined {
  const record = copy.get(KEY_FORMAT);
  const format = record && decodeFormat(record, path);
  if (format !== undefined && format.logId === undefined) return undefined;
  const source: LogSource = {
    read: name => readIntactBlocks(join(path, name), what => damaged({ what: `${name}: ${what}` })),
    damaged: (name, damage) =>
      damaged({ what: `writes of its last minutes are lost with ${name}: ${damage}` }),
  };
  const buffer = new WriteBuffer(copy, 0);
  if (format !== undefined) replayLog(format, commit, source, buffer);
  const logId = format?.logId ?? replayUnnamedLog(path, commit, source, buffer);
  buffer.applyTo({ put: putInSteps(copy), remove: key => copy.remove(key) });
  return logId;
}

/**
 * Replays a log whose format record is lost, and returns the id that its files state. Only the records that follow the last commit
 * are known to be newer than the data file.
 */
function replayUnnamedLog(
  path: string,
  commit: number,
  source: LogSource,
  buffer: WriteBuffer,
): Uint8Array | undefined {
  const names = logFilesIn(path).map(file => basename(file));
  if (names.length > 1) source.damaged('its format record', 'it named the segments that the data file lacks');
  let logId: Uint8Array | undefined;
  for (const name of names) {
    const log = source.read(name) ?? NO_BYTES;
    logId ??= copyOf(log.subarray(-LOG_ID_BYTES));
    const { records, damage } = readLog(log, logId, commit);
    if (damage !== undefined) source.damaged(name, damage);
    const joiner = new FragmentJoiner();
    for (const record of records) buffer.replay(joiner.add(record));
  }
  return logId;
}

/** Replaces the pointers into the segments of the log with their values, and removes those whose values are damaged. */
function copyValues(
  path: string,
  logId: Uint8Array,
  copy: DataFile,
  damaged: (damage: Damage) => void,
): void {
  const keys: Uint8Array[] = [];
  copy.scan(SHORT_LIVED.start, SHORT_LIVED.end, (key, stored) => {
    if (decodePointer(logId, stored) !== undefined) keys.push(copyOf(key));
    return true;
  });
  const segments = new LogSegments(path, logId);
  const put = putInSteps(copy);
  try {
    for (const key of keys) {
      let value: Uint8Array | undefined;
      try {
        value = segments.resolve(copy.get(key)!);
      } catch (error) {
        if (!isDamage(error)) throw error;
        damaged({ what: 'a value in a segment of its redo log is missing or damaged', key });
      }
      if (value === undefined) copy.remove(key);
      else put(key, value);
    }
  } finally {
    segments.close();
  }
}

function isDamage(error: unknown): boolean {
  return (
    error instanceof ShoalError &&
    (error.code === 'SHOAL_STORAGE_CORRUPT' || error.code === 'SHOAL_STORAGE_IO')
  );
}

async function create(path: string, fill: (file: DataFile) => void, pageBytes?: number): Promise<void> {
  const file = new DataFile(path, false, { pageBytes });
  try {
    file.begin();
    fill(file);
    file.commit();
  } finally {
    await file.close();
  }
}

/** Returns a function that writes a record, and commits whenever the transaction has become large. */
function putInSteps(copy: DataFile): (key: Uint8Array, value: Uint8Array) => void {
  let bytes = 0;
  return (key, value) => {
    copy.put(key, value);
    bytes += key.length + value.length;
    if (bytes < TRANSACTION_BYTES) return;
    copy.commit();
    copy.begin();
    bytes = 0;
  };
}
