import { closeSync, constants, openSync, writeSync } from 'node:fs';
import { isSystemError } from '../../../common/base/io/system-error.js';
import { diskOf } from './disk.js';

/** The position, length and memory address of a direct write are multiples of this. */
const BLOCK_BYTES = 4096;
/** Each direct write waits for the disk, so it should be large. */
const GATHERED_BYTES_MAX = 1024 * 1024; // @tiny 8192 65536
/** A smaller write joins unflushed ones in the page cache, so that they all take one disk operation. */
const SEPARATE_BYTES_MIN = 64 * 1024; // @tiny 4096 16384

/** These file systems overwrite in place, and keep the page cache coherent with direct writes. */
const FILE_SYSTEMS = /^(ext4|xfs)$/;

/** The memory that no writer of this thread is using. A thread needs a second one only while it creates a file. */
const spareMemory: Uint8Array[] = [];

/** Runs a call that waits for the disk, and counts its time. */
export type DiskTimer = (wait: () => void) => void;

export function suitsDirectWrites(folder: string): boolean {
  return FILE_SYSTEMS.test(diskOf(folder)?.type ?? '');
}

/**
 * Gathers consecutive writes to a file, and passes them to the disk with `O_DIRECT`. That takes a fraction of the CPU time of the
 * page cache, and displaces no other file from it. The bytes are durable only after `fdatasync`, like any others.
 *
 * A series of adjacent writes must end at a block boundary. The next one may begin within its last block. If a method throws, the bytes of
 * earlier calls may be lost too.
 */
export class DirectWriter {
  private readonly cachedFd: number;
  private readonly directFd: number;
  private readonly timed: DiskTimer;
  /** Holds the gathered bytes. It begins with the block in which `start` lies. */
  private memory: Uint8Array | undefined;
  /** The file positions of the gathered bytes. */
  private start = 0;
  private end = 0;
  /** True if bytes have gone to the page cache since the last flush. */
  private hasCachedBytes = false;
  /** True if the device needs a larger alignment. */
  private isRefused = false;

  private constructor(cachedFd: number, directFd: number, timed: DiskTimer) {
    this.cachedFd = cachedFd;
    this.directFd = directFd;
    this.timed = timed;
  }

  /** Opens the file of `fd` a second time. Returns undefined if the system refuses. */
  static open(fd: number, timed: DiskTimer): DirectWriter | undefined {
    try {
      const directFd = openSync(`/proc/self/fd/${fd}`, constants.O_WRONLY | constants.O_DIRECT);
      return new DirectWriter(fd, directFd, timed);
    } catch {
      return undefined;
    }
  }

  write(bytes: Uint8Array, position: number): void {
    if (position < this.start || position > this.end) this.passToCache();
    for (let done = 0; done < bytes.length;) {
      if (this.memory === undefined) {
        this.memory = spareMemory.pop() ?? alignedMemory();
        this.start = position + done;
      }
      const offset = this.offsetOf(position + done);
      const count = Math.min(bytes.length - done, GATHERED_BYTES_MAX - offset);
      this.memory.set(bytes.subarray(done, done + count), offset);
      done += count;
      this.end = position + done;
      if (done < bytes.length) this.timed(() => this.passToDisk());
    }
  }

  /** Hands the gathered bytes to the kernel without waiting for the disk. They then survive the end of the process. */
  passToCache(): void {
    this.pass(this.end);
  }

  /** Hands the gathered bytes to the kernel. The caller flushes the file next. */
  passBeforeFlush(): void {
    if (this.hasCachedBytes && this.end - this.start < SEPARATE_BYTES_MIN) this.passToCache();
    else this.passToDisk();
    this.hasCachedBytes = false;
  }

  /** Only the page cache has the beginning of a block that an earlier write has begun. */
  private passToDisk(): void {
    this.pass(this.isRefused ? this.end : Math.ceil(this.start / BLOCK_BYTES) * BLOCK_BYTES);
  }

  /** Writes the gathered bytes before the position `middle` to the page cache, and the others to the disk. */
  private pass(middle: number): void {
    const { memory, start, end } = this;
    if (memory === undefined) return;
    const part = (from: number, to: number) => memory.subarray(this.offsetOf(from), this.offsetOf(to));
    this.memory = undefined;
    try {
      if (start < middle) this.writeCached(part(start, middle), start);
      if (middle < end) this.writeDirectly(part(middle, end), middle);
    } finally {
      spareMemory.push(memory);
    }
  }

  private writeCached(bytes: Uint8Array, position: number): void {
    this.hasCachedBytes = true;
    writeAll(this.cachedFd, bytes, position);
  }

  private writeDirectly(bytes: Uint8Array, position: number): void {
    try {
      writeAll(this.directFd, bytes, position);
    } catch (error) {
      if (!isSystemError(error, 'EINVAL')) throw error;
      this.isRefused = true;
      this.writeCached(bytes, position);
    }
  }

  private offsetOf(position: number): number {
    return position - this.start + (this.start % BLOCK_BYTES);
  }

  /** Discards the gathered bytes. */
  close(): void {
    closeSync(this.directFd);
  }
}

export function writeAll(fd: number, bytes: Uint8Array, position: number): void {
  for (let done = 0; done < bytes.length;)
    done += writeSync(fd, bytes, done, bytes.length - done, position + done);
}

/**
 * V8 maps whole pages for a resizable buffer, whereas it takes others from malloc. The memory of WebAssembly is aligned too, but it
 * reserves gigabytes of address space.
 */
function alignedMemory(): Uint8Array {
  const buffer = new ArrayBuffer(GATHERED_BYTES_MAX, { maxByteLength: GATHERED_BYTES_MAX });
  return new Uint8Array(buffer, 0, GATHERED_BYTES_MAX);
}
