import { randomBytes } from 'node:crypto';
import { type FileHandle, open, rm } from 'node:fs/promises';
import { PRIVATE_FILE } from '../../../common/base/io/private-file.js';
import { piecesOf } from './file-pieces.js';
import { FlushingWriter } from './flushing-writer.js';

/**
 * Each file is freed once it has been read, so a copy of the spool needs only the disk space of one file more. A file has
 * this share of the bytes before it, within these bounds.
 */
const FILE_SHARE = 1 / 16;
const FILE_BYTES_MIN = 1024 * 1024;
const FILE_BYTES_MAX = 64 * 1024 * 1024;

/** Keeps bytes on disk until they are read once. Its files are unlinked at once, so that the end of the process frees them. */
export class Spool {
  private readonly path: string;
  private readonly fileBytesMax: number;
  private readonly handles: FileHandle[] = [];
  private output: FlushingWriter | undefined;
  private bytes = 0;
  private freeBytes = 0;

  constructor(path: string, fileBytesMax = FILE_BYTES_MAX) {
    this.path = path;
    this.fileBytesMax = fileBytesMax;
  }

  async write(bytes: Uint8Array): Promise<void> {
    if (this.freeBytes <= 0) {
      await this.output?.flush();
      const path = `${this.path}.${randomBytes(4).toString('hex')}.part`;
      this.handles.push(await open(path, 'wx+', PRIVATE_FILE));
      this.output = new FlushingWriter(this.handles.at(-1)!);
      await rm(path);
      this.freeBytes = Math.min(this.fileBytesMax, Math.max(FILE_BYTES_MIN, FILE_SHARE * this.bytes));
    }
    await this.output!.write(bytes);
    this.bytes += bytes.length;
    this.freeBytes -= bytes.length;
  }

  /** Each piece is valid until the next. */
  async *drain(): AsyncGenerator<Buffer> {
    await this.output?.flush();
    for (const handle of this.handles) {
      yield* piecesOf(handle);
      await handle.close();
    }
  }

  async close(): Promise<void> {
    await Promise.allSettled(this.handles.splice(0).map(handle => handle.close()));
  }
}
