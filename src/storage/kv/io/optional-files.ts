import { closeSync, openSync, readFileSync, readSync, statSync } from 'node:fs';
import { isSystemError } from '../../../common/base/io/system-error.js';
import { diskError } from './disk-error.js';

const BLOCK_BYTES = 4096;

/** Throws if the system cannot tell. `existsSync` would then answer false, and intact data would be reported as lost. */
export function isPresent(path: string): boolean {
  try {
    return statSync(path, { throwIfNoEntry: false }) !== undefined;
  } catch (cause) {
    throw diskError(`cannot look for ${path}`, cause);
  }
}

/** Returns the content of a file, or undefined if there is no such file. */
export function readIfPresent(path: string): Buffer | undefined {
  try {
    return readFileSync(path);
  } catch (cause) {
    if (isSystemError(cause, 'ENOENT', 'ENOTDIR')) return undefined;
    throw diskError(`cannot read ${path}`, cause);
  }
}

/** Like {@link readIfPresent}, but the blocks that the disk cannot read are filled with zeros, and `failed` is told once. */
export function readIntactBlocks(path: string, failed: (what: string) => void): Buffer | undefined {
  try {
    return readIfPresent(path);
  } catch (error) {
    if (!isSystemError((error as Error).cause, 'EIO')) throw error;
  }
  const content = Buffer.alloc(statSync(path).size);
  const fd = openSync(path, 'r');
  let lostBytes = 0;
  for (let at = 0; at < content.length; at += BLOCK_BYTES) {
    const block = content.subarray(at, at + BLOCK_BYTES);
    try {
      readSync(fd, block, 0, block.length, at);
    } catch {
      lostBytes += block.length;
    }
  }
  closeSync(fd);
  if (lostBytes > 0) failed(`the disk cannot read ${lostBytes} of its bytes`);
  return content;
}
