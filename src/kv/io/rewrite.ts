/** Writes the records of a database that is not in use into a new data file, to compact or to salvage it. */

import { chmodSync, chownSync, existsSync, renameSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { NO_BYTES } from '../../base/bytes.js';
import { ShoalError } from '../../base/errors.js';
import { syncDirectory } from '../../base/io/durable-file.js';
import { LOG_ID_BYTES, readLog } from '../engine/redo-record.js';
import { WriteBuffer } from '../engine/write-buffer.js';
import { DATA_FILE, DataFile } from './data-file.js';
import { readIntactBlocks } from './disk.js';
import { decodeFormat, encodeFormat, FORMAT_WITH_JOURNAL, KEY_FORMAT } from './format.js';
import { checkLmdbFile, type Damage, type FileVisitor } from './lmdb-check.js';
import { LmdbEngine } from './lmdb-engine.js';
import { LOG_FILE } from './redo-log.js';

/** A transaction is committed at this size, because its pages are in memory. */
const TRANSACTION_BYTES = 8 * 1024 * 1024;

/**
 * Replaces the data file with one that has no unused pages, and returns both sizes. The old file stays until the new one
 * is complete and checked. Throws the errors of `LmdbEngine`, and SHOAL_STORAGE_FULL if the copy does not fit.
 */
export async function compactDatabase(path: string): Promise<{ beforeBytes: number; afterBytes: number }> {
  const work = join(path, 'compacting');
  const [file, compacted] = [join(path, DATA_FILE), join(work, DATA_FILE)];
  rmSync(work, { recursive: true, force: true });
  await new LmdbEngine({ path, durability: 'flush', mustExist: true }).close();
  if (existsSync(join(path, LOG_FILE)))
    throw new ShoalError('SHOAL_STORAGE_FULL', `no space left to write ${path}`);
  const { size, mode, uid, gid } = statSync(file);
  try {
    await create(work, copy => copyRecords(path, copy));
    checkLmdbFile(compacted);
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
): Promise<void> {
  return create(target, copy => {
    const commit = copyRecords(path, copy, damaged);
    if (commit === 0) damaged({ what: 'its data file is missing or empty' });
    const log = readIntactBlocks(join(path, LOG_FILE), what => damaged({ what: `${LOG_FILE}: ${what}` }));
    const format = copy.get(KEY_FORMAT);
    // If the format record is lost, the log's own id is believed.
    const logId = format === undefined ? log?.subarray(-LOG_ID_BYTES) : decodeFormat(format, path).logId;
    if (logId !== undefined) {
      const { records, damage } = readLog(log ?? NO_BYTES, logId, commit);
      if (damage !== undefined)
        damaged({ what: `writes of its last minutes are lost with ${LOG_FILE}: ${damage}` });
      const buffer = new WriteBuffer(copy, 0);
      for (const { changes } of records) buffer.replay(changes);
      buffer.applyTo(copy);
    }
    copy.put(KEY_FORMAT, encodeFormat({ version: FORMAT_WITH_JOURNAL }));
  });
}

async function create(path: string, fill: (file: DataFile) => void): Promise<void> {
  const file = new DataFile(path, false);
  try {
    file.begin();
    fill(file);
    file.commit();
  } finally {
    await file.close();
  }
}

/** Returns the commit whose records were copied. */
function copyRecords(path: string, copy: DataFile, damaged?: FileVisitor['damaged']): number {
  let bytes = 0;
  const record = (key: Uint8Array, value: Uint8Array) => {
    copy.put(key, value);
    bytes += key.length + value.length;
    if (bytes < TRANSACTION_BYTES) return;
    copy.commit();
    copy.begin();
    bytes = 0;
  };
  return checkLmdbFile(join(path, DATA_FILE), { record, damaged });
}
