import type { FileHandle } from 'node:fs/promises';

const FLUSH_BYTES = 8 * 1024 * 1024;

type WritableFile = Pick<FileHandle, 'writeFile' | 'datasync'>;

/**
 * Appends to a large file, and flushes it in steps while the next bytes are written. One flush of the whole file would
 * delay the commits of a node on the same disk for seconds.
 */
export class FlushingWriter {
  private readonly file: WritableFile;
  private unflushedBytes = 0;
  private flushing: Promise<void> | undefined;

  constructor(file: WritableFile) {
    this.file = file;
  }

  async write(bytes: Uint8Array): Promise<void> {
    await this.file.writeFile(bytes);
    this.unflushedBytes += bytes.length;
    if (this.unflushedBytes < FLUSH_BYTES) return;
    await this.flushing;
    this.unflushedBytes = 0;
    this.flushing = this.file.datasync();
    // Its failure is thrown when it is awaited.
    this.flushing.catch(() => undefined);
  }

  /** Flushes the rest. It also throws the failure of an earlier flush, which the kernel reports only once. */
  async flush(): Promise<void> {
    await this.flushing;
    await this.file.datasync();
  }
}
