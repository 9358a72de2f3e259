import { ByteReader, ByteWriter, u32At } from '../../../common/base/bytes.js';
import { duplicate } from '../../../common/base/word-copy.js';
import { ChangeIndex } from './change-index.js';
import type { EntryVisitor, KvReader, KvWriter } from './engine.js';

/** A change is `u32 key length, key, u32 value length, value`. A removal has this length, and no value. */
const REMOVED = 0xffff_ffff;
export const CHANGE_HEAD_BYTES = 8;
/** A scan jumps over a run of removals from this length on, which is worth a new cursor. */
const JUMP_SLOTS_MIN = 3;
/** A buffer keeps unused memory that has grown by up to this factor. */
const KEPT_GROWTH_MAX = 4;

export type ChangeSink = Pick<KvWriter, 'put' | 'remove'>;

/**
 * Holds changes in memory, and shows them on top of the entries of `below`. The changes lie in one buffer in the order
 * in which they were made, so any run of them is the body of a redo record. A sorted index names the newest change of
 * each key. The owner bounds both.
 *
 * A queue is removed from its front, and each scan of it would pass over all those entries again. Scans therefore join
 * removals between which `below` has no entry, and later scans jump over them. `below` must thus gain no key that this
 * buffer lacks.
 */
export class WriteBuffer implements KvWriter {
  below: KvReader;
  index: ChangeIndex;
  /** The size of the newest change of each key. */
  liveBytes = 0;
  /** The number of keys that were put right after their values had been read from `below`, and the size of those changes. */
  rewritten = 0;
  rewrittenBytes = 0;
  /** The result of the search for the last key that `get` has found in `below`, until the next `put`. */
  private lastReadBelow: number | undefined;
  private changes: ByteWriter;
  /** True if a snapshot may still read `changes`. */
  private isShared = false;
  /** The largest size that the buffer has had since the last `trim`, apart from its present one. */
  private peakBytes = 0;
  private readonly capacityBytes: number;
  private readonly reader = new ByteReader();

  /** The new buffer takes over the memory of `unused`, which must not be used again, unless a snapshot still needs that. */
  constructor(below: KvReader, capacityBytes: number, unused?: WriteBuffer) {
    this.below = below;
    this.capacityBytes = capacityBytes;
    this.changes = unused?.isShared === false ? unused.changes : new ByteWriter(capacityBytes);
    this.changes.length = 0;
    this.index = new ChangeIndex(this.changes);
  }

  /** The number of keys that have changed. */
  get keys(): number {
    return this.index.size;
  }

  /** The size of all changes, including those that later ones have replaced. */
  get bytes(): number {
    return this.changes.length;
  }

  get(key: Uint8Array): Uint8Array | undefined {
    const slot = this.index.search(key, 0, key.length);
    if (slot >= 0) return this.valueAt(slot);
    const value = this.below.get(key);
    this.lastReadBelow = value && slot;
    return value;
  }

  /** Returns true if this buffer itself has a change of the key. */
  hasChanged(key: Uint8Array): boolean {
    return this.index.search(key, 0, key.length) >= 0;
  }

  scan(start: Uint8Array, end: Uint8Array, visit: EntryVisitor, reverse = false): void {
    const { index, below } = this;
    const low = index.lowerBound(start);
    const high = index.lowerBound(end);
    if (low >= high) return below.scan(start, end, visit, reverse);
    let slot = reverse ? index.previous(high) : low;
    /** The slot of the last entry that the scan has passed, if that is a removal. */
    let removal = -1;
    let more = true;
    let hasJumped = false;
    const pass = (): void => {
      const value = this.valueAt(slot);
      if (value === undefined) {
        if (removal >= 0) index.join(Math.max(slot, removal));
        const last = reverse ? index.firstOfRun(slot) : index.lastOfRun(slot);
        hasJumped = Math.abs(last - slot) >= JUMP_SLOTS_MIN;
        if (hasJumped) slot = last;
        more = slot >= low && slot < high;
      }
      // The visitor gets copies, as it does from the engines, so that it cannot alter a logged change.
      else more = visit(Buffer.from(this.keyAt(slot)), duplicate(value));
      removal = value === undefined ? slot : -1;
      slot = reverse ? index.previous(slot) : index.next(slot);
    };
    const merge: EntryVisitor = (key, value) => {
      while (slot >= low && slot < high) {
        const order = index.compare(slot, key, 0, key.length);
        if (reverse ? order < 0 : order > 0) break;
        pass();
        if (order === 0 || !more || hasJumped) return more && !hasJumped;
      }
      removal = -1;
      more = visit(key, value);
      return more;
    };
    below.scan(start, end, merge, reverse);
    while (more && hasJumped) {
      hasJumped = false;
      const key = this.keyAt(removal);
      if (reverse) below.scan(start, key, merge, true);
      else below.scan(Buffer.concat([key], key.length + 1), end, merge);
    }
    while (more && slot >= low && slot < high) pass();
  }

  put(key: Uint8Array, value: Uint8Array): void {
    const { bytes: at, lastReadBelow } = this;
    if (lastReadBelow !== undefined && lastReadBelow === this.index.search(key, 0, key.length)) {
      this.rewritten++;
      this.rewrittenBytes += key.length + value.length;
    }
    this.lastReadBelow = undefined;
    this.changes.blob(key).blob(value);
    this.indexFrom(at);
  }

  remove(key: Uint8Array): void {
    const at = this.bytes;
    this.changes.blob(key).u32(REMOVED);
    this.indexFrom(at);
  }

  /** Grows the memory to `bytes` at once, which wastes less than doubling does. */
  reserve(bytes: number): void {
    this.changes.reserve(bytes - this.bytes);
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

  /** Undoes the changes that were made since the buffer had the size `bytes`. Unless that is 0, no snapshot may have them. */
  truncate(bytes: number): void {
    if (bytes === this.bytes) return;
    this.peakBytes = Math.max(this.peakBytes, this.bytes);
    if (bytes === 0 && this.isShared) return this.renewMemory(0);
    this.changes.length = bytes;
    this.renewIndex();
  }

  /** Frees the grown memory of a small buffer, unless it was needed since the last call. Growing again costs full collections. */
  trim(): void {
    const keptBytes = KEPT_GROWTH_MAX * this.capacityBytes;
    const isUnused = this.bytes <= this.capacityBytes && this.peakBytes <= keptBytes;
    if (isUnused && this.changes.bytes.length > keptBytes) this.renewMemory(this.bytes);
    this.peakBytes = 0;
  }

  private renewMemory(keptBytes: number): void {
    this.changes = new ByteWriter(this.capacityBytes).raw(this.changes.bytes, 0, keptBytes);
    this.isShared = false;
    this.renewIndex();
  }

  private renewIndex(): void {
    this.index = new ChangeIndex(this.changes);
    this.liveBytes = this.rewritten = this.rewrittenBytes = 0;
    this.indexFrom(0);
  }

  /** Returns the present changes on top of a snapshot of `below`. Only the index is copied. */
  snapshot(below: KvReader): KvReader {
    const snapshot = new WriteBuffer(below, 0);
    snapshot.changes = this.changes;
    snapshot.index = this.index.copy();
    this.isShared = true;
    return snapshot;
  }

  /** Writes the newest change of each key between two slots of the index, in key order. */
  applyTo(writer: ChangeSink, start = 0, end = this.index.end): void {
    for (let slot = start; slot < end; slot = this.index.next(slot)) {
      const value = this.valueAt(slot);
      if (value === undefined) writer.remove(this.keyAt(slot));
      else writer.put(this.keyAt(slot), value);
    }
  }

  /** Returns the size of the change that begins at `position`. */
  sizeAt(position: number): number {
    const { bytes } = this.changes;
    const keyBytes = u32At(bytes, position);
    const valueBytes = u32At(bytes, position + 4 + keyBytes);
    return CHANGE_HEAD_BYTES + keyBytes + (valueBytes === REMOVED ? 0 : valueBytes);
  }

  private indexFrom(start: number): void {
    this.liveBytes += this.bytes - start;
    for (let at = start; at < this.bytes; at += this.sizeAt(at)) {
      const replaced = this.index.set(at);
      if (replaced >= 0) this.liveBytes -= this.sizeAt(replaced);
    }
  }

  keyAt(slot: number): Uint8Array {
    return this.reader.over(this.changes.bytes, this.index.positionAt(slot)).blob();
  }

  private valueAt(slot: number): Uint8Array | undefined {
    const reader = this.reader.over(this.changes.bytes, this.index.positionAt(slot));
    reader.skip(reader.u32());
    const length = reader.u32();
    return length === REMOVED ? undefined : reader.raw(length);
  }
}
