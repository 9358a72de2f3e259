import { randomBytes } from 'node:crypto';
import { appendFileSync, rmSync, statSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { PRIVATE_FILE } from '../../../common/base/io/private-file.js';

const CHUNK_BYTES = 256 * 1024;
/** One call adds at most this much, so that it delays no write for long. */
const GROWTH_BYTES_MAX = 4 * 1024 * 1024;

/**
 * A file that only holds disk space for the buffered changes. If another program fills the disk, the file is deleted, so that
 * the changes still fit into the data file. It is not flushed, and shrinks only on a tight disk, so its bytes are written once.
 */
export class LogReserve {
  bytes = 0;
  private readonly path: string;

  constructor(folder: string) {
    this.path = join(folder, 'redo.reserve');
  }

  /** Adopts the file that the last run has left. */
  recover(): void {
    this.bytes = statSync(this.path, { throwIfNoEntry: false })?.size ?? 0;
  }

  /** Returns false if the system refuses. */
  growTowards(bytes: number): boolean {
    const end = Math.min(bytes, this.bytes + GROWTH_BYTES_MAX);
    // The bytes are random, so that no file system can compress them.
    const chunk = randomBytes(CHUNK_BYTES);
    try {
      for (; this.bytes < end; this.bytes += CHUNK_BYTES)
        appendFileSync(this.path, chunk, { mode: PRIVATE_FILE });
      return true;
    } catch {
      return false;
    }
  }

  shrinkTo(bytes: number): void {
    const end = Math.ceil(bytes / CHUNK_BYTES) * CHUNK_BYTES;
    if (end >= this.bytes) return;
    try {
      truncateSync(this.path, end);
      this.bytes = end;
    } catch {
      // The file keeps its size until it is released.
    }
  }

  release(): void {
    rmSync(this.path, { force: true });
    this.bytes = 0;
  }
}
