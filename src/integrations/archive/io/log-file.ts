/**
 * A log file has the recent messages of a tenant. It is a sequence of blocks, each with a u32 length, the CRC-32 of its
 * content, and whole records (record.ts). No descriptor stays open, so the number of tenants does not matter.
 */
import { closeSync, ftruncateSync, openSync, readSync, writevSync } from 'node:fs';
import { crc32 } from 'node:zlib';
import { PRIVATE_FILE } from '../../../common/base/io/private-file.js';
import type { RecordView } from '../record.js';

export const BLOCK_HEAD_BYTES = 8;

/** Writes a block at the offset `at`, which is 0 for a new file. After an error, the file has no part of the block. */
export function appendBlock(path: string, at: number, records: Buffer): void {
  const head = Buffer.alloc(BLOCK_HEAD_BYTES);
  head.writeUInt32LE(crc32(records), head.writeUInt32LE(records.length));
  const fd = openSync(path, at === 0 ? 'wx' : 'r+', PRIVATE_FILE);
  try {
    if (writevSync(fd, [head, records], at) < head.length + records.length)
      throw Object.assign(new Error(`only a part of a block fits into ${path}`), { code: 'ENOSPC' });
  } catch (error) {
    ftruncateSync(fd, at);
    throw error;
  } finally {
    closeSync(fd);
  }
}

/**
 * Reads up to `bytes` of a log into the view's buffer, and calls `visit` with the view on each record. Returns the size of the
 * intact beginning of the file.
 */
export function readLog(path: string, bytes: number, view: RecordView, visit: () => void): number {
  const buffer = view.bytes;
  const fd = openSync(path, 'r');
  let length: number;
  try {
    length = readSync(fd, buffer, 0, Math.min(bytes, buffer.length), 0);
  } finally {
    closeSync(fd);
  }
  let at = 0;
  while (at + BLOCK_HEAD_BYTES < length) {
    const start = at + BLOCK_HEAD_BYTES;
    const end = start + buffer.readUInt32LE(at);
    if (end === start || end > length || crc32(buffer.subarray(start, end)) !== buffer.readUInt32LE(at + 4))
      break;
    for (at = start; at < end; at = view.end) {
      view.read(at);
      visit();
    }
  }
  return at;
}
