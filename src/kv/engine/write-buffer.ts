import { ByteReader, ByteWriter, u32At } from '../../base/bytes.js';
import type { EntryVisitor, KvReader, KvWriter } from './engine.js';

/** A change is `u32 key length, key, u32 value length, value`. A removal has this length, and no value. */
const REMOVED = 0xffff_ffff;
export const CHANGE_HEAD_BYTES = 8;
/** Passing over an entry in a scan costs about as much as reading this many bytes. */
const SKIP_BYTES = 1024;

/**
 * Holds changes in memory, and shows them on top of the entries of `below`. The changes lie in one buffer in the order
 * in which they were made, so any run of them is the body of a redo record. A sorted index names the newest change of
 * each key. An insertion moves the index, which suits a few thousand keys. The owner bounds both.
 */
export class WriteBuffer implements KvWriter {
  /** The number of keys that have changed. */
  keys = 0;
  /** The work that scans have spent on entries that are removed here. */
  skippedBytes = 0;
  private readonly below: KvReader;
  private readonly changes: ByteWriter;
  private index = new Int32Array(256);
  /** The number of leading bytes that the last comparison found equal. */
  private equalBytes = 0;
  private readonly reader = new ByteReader();

  constructor(below: KvReader, capacityBytes: number) {
    this.below = below;
    this.changes = new ByteWriter(capacityBytes);
  }

  /** The size of all changes, including those that later ones have replaced. */
  get bytes(): number {
    return this.changes.length;
  }

  get(key: Uint8Array): Uint8Array | undefined {
    const slot = this.search(key, 0, key.length);
    return slot < 0 ? this.below.get(key) : this.valueAt(slot);
  }

  scan(start: Uint8Array, end: Uint8Array, visit: EntryVisitor, reverse = false): void {
    const low = this.lowerBound(start);
    const high = this.lowerBound(end);
    if (low >= high) return this.below.scan(start, end, visit, reverse);
    const step = reverse ? -1 : 1;
    const stop = reverse ? low - 1 : high;
    let slot = reverse ? high - 1 : low;
    let more = true;
    const merge: EntryVisitor = (key, value) => {
      while (more && slot !== stop) {
        const order = step * this.compare(slot, key, 0, key.length);
        if (order > 0) break;
        if (order === 0 && this.valueAt(slot) === undefined) this.skippedBytes += SKIP_BYTES + value.length;
        more = this.visitAt(slot, visit);
        slot += step;
        if (order === 0) return more;
      }
      more &&= visit(key, value);
      return more;
    };
    this.below.scan(start, end, merge, reverse);
    for (; more && slot !== stop; slot += step) more = this.visitAt(slot, visit);
  }

  put(key: Uint8Array, value: Uint8Array): void {
    const at = this.bytes;
    this.changes.blob(key).blob(value);
    this.indexFrom(at);
  }

  remove(key: Uint8Array): void {
    const at = this.bytes;
    this.changes.blob(key).u32(REMOVED);
    this.indexFrom(at);
  }

  /** Returns a view of the changes that were made since the buffer had the size `bytes`. */
  since(bytes: number): Uint8Array {
    return this.changes.bytes.subarray(bytes, this.bytes);
  }

  /** Repeats changes that `since` has returned. */
  replay(changes: Uint8Array): void {
    const at = this.bytes;
    this.changes.raw(changes);
    this.indexFrom(at);
  }

  /** Undoes the changes that were made since the buffer had the size `bytes`. */
  truncate(bytes: number): void {
    this.changes.length = bytes;
    this.keys = this.skippedBytes = 0;
    this.indexFrom(0);
  }

  /** Writes the newest change of each key, in key order. */
  applyTo(writer: Pick<KvWriter, 'put' | 'remove'>): void {
    for (let slot = 0; slot < this.keys; slot++) {
      const value = this.valueAt(slot);
      if (value === undefined) writer.remove(this.keyAt(slot));
      else writer.put(this.keyAt(slot), value);
    }
  }

  private indexFrom(start: number): void {
    const { bytes, length } = this.changes;
    for (let at = start; at < length; ) {
      const keyEnd = at + 4 + u32At(bytes, at);
      const found = this.search(bytes, at + 4, keyEnd);
      const slot = found < 0 ? this.insertSlot(~found) : found;
      this.index[slot] = at;
      const valueBytes = u32At(bytes, keyEnd);
      at = keyEnd + 4 + (valueBytes === REMOVED ? 0 : valueBytes);
    }
  }

  private insertSlot(slot: number): number {
    if (this.keys === this.index.length) {
      const grown = new Int32Array(2 * this.keys);
      grown.set(this.index);
      this.index = grown;
    }
    this.index.copyWithin(slot + 1, slot, this.keys++);
    return slot;
  }

  /** Returns the slot of a key, or the complement of the slot at which it belongs. */
  private search(key: Uint8Array, start: number, end: number): number {
    let low = 0;
    // Keys have long common prefixes. The bytes that the key shares with both bounds need no further comparison.
    let lowBytes = 0;
    let highBytes = 0;
    for (let high = this.keys; low < high; ) {
      // Keys often ascend, so the last one comes first.
      const middle = high === this.keys ? high - 1 : (low + high) >>> 1;
      const order = this.compare(middle, key, start, end, Math.min(lowBytes, highBytes));
      if (order === 0) return middle;
      if (order < 0) {
        low = middle + 1;
        lowBytes = this.equalBytes;
      } else {
        high = middle;
        highBytes = this.equalBytes;
      }
    }
    return ~low;
  }

  private lowerBound(key: Uint8Array): number {
    const slot = this.search(key, 0, key.length);
    return slot < 0 ? ~slot : slot;
  }

  private compare(slot: number, key: Uint8Array, start: number, end: number, knownBytes = 0): number {
    const { bytes } = this.changes;
    const at = this.index[slot]! + 4;
    const length = u32At(bytes, at - 4) | 0;
    const shared = Math.min(length, end - start);
    let i = knownBytes;
    while (i < shared && bytes[at + i] === key[start + i]) i++;
    this.equalBytes = i;
    return i < shared ? bytes[at + i]! - key[start + i]! : length - (end - start);
  }

  private keyAt(slot: number): Uint8Array {
    return this.reader.over(this.changes.bytes, this.index[slot]!).blob();
  }

  private valueAt(slot: number): Uint8Array | undefined {
    const reader = this.reader.over(this.changes.bytes, this.index[slot]!);
    reader.skip(reader.u32());
    const length = reader.u32();
    return length === REMOVED ? undefined : reader.raw(length);
  }

  /** The visitor gets copies, as it does from the engines, so that it cannot alter a logged change. */
  private visitAt(slot: number, visit: EntryVisitor): boolean {
    const value = this.valueAt(slot);
    return value === undefined || visit(Buffer.from(this.keyAt(slot)), Buffer.from(value));
  }
}
