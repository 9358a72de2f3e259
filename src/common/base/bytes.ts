import { assert } from './assert.js';
import { readUtf8, writeUtf8 } from './short-text.js';
import { viewOf, WordCopy } from './word-copy.js';

/** The shared empty buffer. */
export const NO_BYTES: Buffer = Buffer.alloc(0);

/** Returns a Buffer on the same memory. */
export function bufferOf(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}

/** A writer that has grown beyond this size gives its memory back when it is reset. */
export const KEPT_BYTES_MAX = 512 * 1024;

/**
 * A growing little-endian buffer for ring frames and stored records. Positions are bytes. One writer is reused for many
 * frames. If it may stay unused after a large one, call `reset` as soon as that frame is sent.
 */
export class ByteWriter {
  bytes: Buffer;
  length = 0;
  private words: DataView;
  /**
   * The last view is cached, because keys and records often have equal lengths and a new view costs more than a write.
   */
  private viewed = NO_BYTES;
  private readonly copier = new WordCopy();
  /** The buffer to which `reset` returns, while a large one is in use. */
  private small: Buffer | null = null;
  /** The last large buffer. A series of large frames reuses it, and the garbage collector frees it afterwards. */
  private large: WeakRef<Buffer> | null = null;

  constructor(capacityBytes = 1024) {
    this.bytes = Buffer.allocUnsafeSlow(capacityBytes);
    this.words = viewOf(this.bytes);
  }

  /** Empties the writer, and may replace `bytes`. Earlier views stay valid until the next write. */
  reset(): this {
    this.length = 0;
    if (this.small !== null) {
      this.large = new WeakRef(this.bytes);
      this.use(this.small);
      this.small = null;
    }
    return this;
  }

  /** Reserves space for `count` more bytes. The buffer doubles, so appending stays linear. */
  reserve(count: number): void {
    if (this.length + count > this.bytes.length) this.grow(this.length + count);
  }

  private grow(need: number): void {
    const size = Math.max(need, this.bytes.length * 2);
    let grown: Buffer | undefined;
    if (size > KEPT_BYTES_MAX) {
      this.small ??= this.bytes;
      grown = this.large?.deref();
    }
    if (grown === undefined || grown.length < need) grown = Buffer.allocUnsafeSlow(size);
    this.bytes.copy(grown, 0, 0, this.length);
    this.use(grown);
  }

  private use(bytes: Buffer): void {
    this.bytes = bytes;
    this.viewed = NO_BYTES;
    this.words = viewOf(bytes);
  }

  u8(value: number): this {
    this.reserve(1);
    this.bytes[this.length++] = value;
    return this;
  }

  u16(value: number): this {
    this.reserve(2);
    const { bytes } = this;
    bytes[this.length++] = value;
    bytes[this.length++] = value >>> 8;
    return this;
  }

  u32(value: number): this {
    this.reserve(4);
    this.words.setUint32(this.length, value, true);
    this.length += 4;
    return this;
  }

  /** A safe integer of at most 2^53 - 1 (milliseconds, sequence numbers), as eight bytes. */
  u53(value: number): this {
    assert(value >= 0 && Number.isSafeInteger(value), 'u53 takes a safe non-negative integer');
    this.reserve(8);
    const { words, length } = this;
    words.setUint32(length, value, true);
    words.setUint32(length + 4, value / 0x1_0000_0000, true);
    this.length = length + 8;
    return this;
  }

  f64(value: number): this {
    this.reserve(8);
    this.bytes.writeDoubleLE(value, this.length);
    this.length += 8;
    return this;
  }

  /** Raw bytes, with no length before them. */
  raw(source: Uint8Array, start = 0, end = source.length): this {
    const count = end - start;
    this.reserve(count);
    this.copier.copy(source, start, end, this.bytes, this.words, this.length);
    this.length += count;
    return this;
  }

  /** Bytes with a u32 length before them. */
  blob(source: Uint8Array, start = 0, end = source.length): this {
    return this.u32(end - start).raw(source, start, end);
  }

  /** UTF-8 text with a u32 length before it. */
  text(value: string): this {
    this.reserve(4 + value.length * 3);
    const count = writeUtf8(value, this.bytes, this.length + 4) - this.length - 4;
    this.u32(count);
    this.length += count;
    return this;
  }

  /** A view, valid until the next write. */
  view(): Buffer {
    if (this.viewed.length !== this.length) this.viewed = this.bytes.subarray(0, this.length);
    return this.viewed;
  }

  /** Returns a copy that stays valid. */
  copy(): Buffer {
    return Buffer.from(this.bytes.subarray(0, this.length));
  }

  /** Returns a copy, and resets the writer. */
  take(): Buffer {
    const copy = this.copy();
    this.reset();
    return copy;
  }
}

export function u32At(bytes: Uint8Array, at: number): number {
  return (bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24)) >>> 0;
}

/** Reads what {@link ByteWriter} wrote; asserts on truncation, since frames and records are our own. */
export class ByteReader {
  bytes: Uint8Array;
  position: number;
  end: number;

  constructor(bytes: Uint8Array = NO_BYTES, start = 0, end = bytes.length) {
    this.bytes = bytes;
    this.position = start;
    this.end = end;
  }

  /** Points this reader at other bytes, so one object serves many frames. */
  over(bytes: Uint8Array, start = 0, end = bytes.length): this {
    this.bytes = bytes;
    this.position = start;
    this.end = end;
    return this;
  }

  get remaining(): number {
    return this.end - this.position;
  }

  /** Skips `count` bytes and returns their start position. */
  skip(count: number): number {
    const at = this.position;
    assert(at + count <= this.end, 'frame or record is truncated');
    this.position = at + count;
    return at;
  }

  u8(): number {
    return this.bytes[this.skip(1)]!;
  }

  u16(): number {
    const at = this.skip(2);
    return this.bytes[at]! | (this.bytes[at + 1]! << 8);
  }

  u32(): number {
    return u32At(this.bytes, this.skip(4));
  }

  u53(): number {
    const at = this.skip(8);
    const low = u32At(this.bytes, at);
    const high = u32At(this.bytes, at + 4);
    // V8 boxes the result of the multiplication even if it is small, and then every field that ever holds one.
    return high === 0 ? low : low + high * 0x1_0000_0000;
  }

  f64(): number {
    const at = this.skip(8);
    return Buffer.from(this.bytes.buffer, this.bytes.byteOffset + at, 8).readDoubleLE(0);
  }

  /** A view of the next `count` bytes, valid as long as the underlying bytes are. */
  raw(count: number): Uint8Array {
    const at = this.skip(count);
    return count === 0 ? NO_BYTES : this.bytes.subarray(at, at + count);
  }

  blob(): Uint8Array {
    return this.raw(this.u32());
  }

  text(): string {
    const count = this.u32();
    const at = this.skip(count);
    return readUtf8(this.bytes, at, at + count);
  }
}
