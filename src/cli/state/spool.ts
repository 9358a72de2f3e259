import { randomBytes } from 'node:crypto';
import { type FileHandle, open, rm } from 'node:fs/promises';
import { PRIVATE_FILE } from '../../base/io/private-file.js';
import { piecesOf } from './file-pieces.js';
import { FlushingWriter } from './flushing-writer.js';

/** Each file is freed once it has been read, so a copy of the spool needs only this much more disk space. */
const FILE_BYTES = 64 * 1024 * 1024;

/** Keeps bytes on disk until they are read once. Its files are unlinked at once, so that the end of the process frees them. */
export class Spool {
  private readonly path: string;
  private readonly fileBytes: number;
  private readonly handles: FileHandle[] = [];
  private output: FlushingWriter | undefined;
  private freeBytes = 0;

  constructor(path: string, fileBytes = FILE_BYTES) {
    this.path = path;
    this.fileBytes = fileBytes;
  }

  async write(bytes: Uint8Array): Promise<void> {
    if (this.freeBytes <= 0) {
      await this.output?.flush();
      const path = `${this.path}.${randomBytes(4).toString('hex')}.part`;
      this.handles.push(await open(path, 'wx+', PRIVATE_FILE));
      this.output = new FlushingWriter(this.handles.at(-1)!);
      await rm(path);
      this.freeBytes = this.fileBytes;
    }
    await this.output!.write(bytes);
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
