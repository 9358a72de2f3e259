/**
 * Protects a Parquet file with checksums. Its page headers, Bloom filters and footer have none, so a wrong bit could hide
 * messages or make the decoder exhaust the heap. The checksums lie in front of the footer, where other readers do not look:
 *
 *     content, u32 CRC-32 of each block of the content, u32 length of the content, u32 CRC-32 of the tail, footer
 *
 * The tail is everything behind the content, except its own checksum. The numbers are little-endian.
 */
import { fstatSync, readSync, writeFileSync } from 'node:fs';
import { crc32 } from 'node:zlib';
import { NO_BYTES } from '../../../common/base/bytes.js';
import { LOG_BYTES_MAX } from '../archive.js';

const BLOCK_BYTES = 4096;
/** A footer ends with the length of its other bytes, and `PAR1`. */
const FOOTER_END_BYTES = 8;
/** The JSON of a message's properties can have six times their size, and a row group has up to 3 MiB. */
export const PART_BYTES_MAX = 3 * LOG_BYTES_MAX;

export class CheckedWriter {
  private readonly fd: number;
  private readonly checksums: number[] = [];
  private bytes = 0;

  constructor(fd: number) {
    this.fd = fd;
  }

  write(content: Uint8Array): void {
    writeFileSync(this.fd, content);
    for (let at = 0; at < content.length;) {
      const block = Math.floor(this.bytes / BLOCK_BYTES);
      const part = content.subarray(at, at + BLOCK_BYTES - (this.bytes % BLOCK_BYTES));
      this.checksums[block] = crc32(part, this.checksums[block] ?? 0);
      this.bytes += part.length;
      at += part.length;
    }
  }

  /** Writes `rest`, with `appendix` in front of its footer, and returns the size of the file. */
  end(rest: Buffer, appendix: Uint8Array = NO_BYTES): number {
    const footer = rest.subarray(-FOOTER_END_BYTES - rest.readUInt32LE(rest.length - FOOTER_END_BYTES));
    this.write(rest.subarray(0, -footer.length));
    this.write(appendix);
    const table = Buffer.alloc(4 * this.checksums.length + 8);
    for (const [at, value] of [...this.checksums, this.bytes].entries()) table.writeUInt32LE(value, 4 * at);
    table.writeUInt32LE(crc32(footer, crc32(table.subarray(0, -4))), table.length - 4);
    writeFileSync(this.fd, Buffer.concat([table, footer]));
    return this.bytes + table.length + footer.length;
  }
}

/** Shows that a file has wrong bytes, unlike an error of the system or a lack of memory. */
export class DamagedFileError extends Error {}

/** Its constructor and its methods throw a DamagedFileError if the bytes that they read are damaged. */
export class CheckedReader {
  readonly footer: Buffer;
  /** The length of the content. */
  readonly bytes: number;
  private readonly fd: number;
  private readonly table: Buffer;

  constructor(fd: number) {
    this.fd = fd;
    const { size } = fstatSync(fd);
    const footerStart = size - FOOTER_END_BYTES - this.readRaw(size - FOOTER_END_BYTES, 4).readUInt32LE();
    this.bytes = this.readRaw(footerStart - 8, 4).readUInt32LE();
    const tail = this.readRaw(this.bytes, size - this.bytes);
    if (this.bytes > footerStart - 8) throw new DamagedFileError('the length of the content is wrong');
    this.table = tail.subarray(0, footerStart - this.bytes - 4);
    this.footer = tail.subarray(this.table.length + 4);
    if (crc32(this.footer, crc32(this.table)) !== tail.readUInt32LE(this.table.length))
      throw new DamagedFileError('the checksum of the footer is wrong');
  }

  read(start: number, length: number): Buffer {
    const from = start - (start % BLOCK_BYTES);
    const to = Math.min(this.bytes, Math.ceil((start + length) / BLOCK_BYTES) * BLOCK_BYTES);
    const blocks = this.readRaw(from, to - from);
    for (let at = 0; at < blocks.length; at += BLOCK_BYTES)
      if (
        crc32(blocks.subarray(at, at + BLOCK_BYTES)) !==
        this.table.readUInt32LE((4 * (from + at)) / BLOCK_BYTES)
      )
        throw new DamagedFileError(`the checksum of the block at ${from + at} is wrong`);
    return blocks.subarray(start - from, start - from + length);
  }

  private readRaw(start: number, length: number): Buffer {
    if (start < 0 || length < 0 || length > PART_BYTES_MAX)
      throw new DamagedFileError('the file has an invalid offset or length');
    const bytes = Buffer.allocUnsafeSlow(length);
    if (readSync(this.fd, bytes, 0, length, start) < length)
      throw new DamagedFileError('the file ends early');
    return bytes;
  }
}
