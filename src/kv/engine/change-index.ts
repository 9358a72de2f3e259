import { type ByteWriter, u32At } from '../../base/bytes.js';

const LEAF_BITS = 9; // @tiny 2 4
const LEAF_SLOTS = 1 << LEAF_BITS;
const OFFSET_MASK = LEAF_SLOTS - 1;

/** A leaf is split as soon as it is full, so the slot behind its last entry still belongs to it. */
class Leaf {
  count = 0;
  readonly positions = new Int32Array(new ArrayBuffer(5 * LEAF_SLOTS), 0, LEAF_SLOTS);
  /** Holds 1 for each entry that is joined to its predecessor, and 0 in all other slots. */
  readonly joins = Buffer.from(this.positions.buffer, 4 * LEAF_SLOTS);

  /** Returns a new leaf with the entries from `start` on. */
  slice(start: number): Leaf {
    const copy = new Leaf();
    copy.count = this.count - start;
    copy.positions.set(this.positions.subarray(start));
    copy.joins.set(this.joins.subarray(start));
    return copy;
  }
}

/**
 * Sorts the positions of keys that lie in a buffer as `u32 length, key`. It is a B-tree of two levels without removals.
 *
 * A *slot* names an entry until the next `set`. Slots ascend with their keys, begin at 0, and have gaps. The owner can
 * *join* neighbouring entries into runs, whose ends are found without visiting the entries between them.
 */
export class ChangeIndex {
  size = 0;
  /** The number of keys that, when they were entered, differed from their predecessor before their last byte. */
  scattered = 0;
  private readonly buffer: Pick<ByteWriter, 'bytes'>;
  private leaves = [new Leaf()];
  /** The number of leading bytes that the last comparison found equal. */
  private equalBytes = 0;
  /** The same for the predecessor of the key that the last search has not found. */
  private predecessorBytes = 0;

  constructor(buffer: Pick<ByteWriter, 'bytes'>) {
    this.buffer = buffer;
  }

  copy(): ChangeIndex {
    const copy = new ChangeIndex(this.buffer);
    copy.size = this.size;
    copy.leaves = this.leaves.map(leaf => leaf.slice(0));
    return copy;
  }

  /** The slot behind the last entry. */
  get end(): number {
    const last = this.leaves.length - 1;
    return (last << LEAF_BITS) + this.leaves[last]!.count;
  }

  positionAt(slot: number): number {
    return this.leafOf(slot).positions[slot & OFFSET_MASK]!;
  }

  next(slot: number): number {
    return this.skipGap(slot + 1);
  }

  /** Returns -1 before the first entry. */
  previous(slot: number): number {
    if (slot === 0 || (slot & OFFSET_MASK) > 0) return slot - 1;
    return slot - LEAF_SLOTS + this.leafOf(slot - 1).count - 1;
  }

  /** Returns the slot of the first entry that is not below `key`, or `end`. */
  lowerBound(key: Uint8Array): number {
    const slot = this.search(key, 0, key.length);
    return slot < 0 ? this.skipGap(~slot) : slot;
  }

  /** Enters the key at `position`, which is then joined to no neighbour. Returns the position that it replaces, or -1. */
  set(position: number): number {
    const { bytes } = this.buffer;
    const length = u32At(bytes, position);
    const found = this.search(bytes, position + 4, position + 4 + length);
    const slot = found < 0 ? ~found : found;
    const leaf = this.leafOf(slot);
    const offset = slot & OFFSET_MASK;
    const replaced = found < 0 ? -1 : leaf.positions[offset]!;
    if (found < 0) {
      leaf.positions.copyWithin(offset + 1, offset, leaf.count);
      leaf.joins.copyWithin(offset + 1, offset, leaf.count++);
      this.size++;
      if (this.predecessorBytes < length - 1) this.scattered++;
    }
    leaf.positions[offset] = position;
    leaf.joins[offset] = 0;
    if (leaf.count === LEAF_SLOTS) this.split(slot >> LEAF_BITS);
    const next = this.next(offset < leaf.count ? slot : slot + LEAF_SLOTS / 2);
    this.leafOf(next).joins[next & OFFSET_MASK] = 0;
    return replaced;
  }

  /** Joins an entry to its predecessor. */
  join(slot: number): void {
    this.leafOf(slot).joins[slot & OFFSET_MASK] = 1;
  }

  firstOfRun(slot: number): number {
    for (let from = slot; ; from = this.previous(from & ~OFFSET_MASK)) {
      const offset = this.leafOf(from).joins.lastIndexOf(0, from & OFFSET_MASK);
      if (offset >= 0) return (from & ~OFFSET_MASK) + offset;
    }
  }

  lastOfRun(slot: number): number {
    for (let from = slot + 1; ; ) {
      const behind = (from & ~OFFSET_MASK) + this.leafOf(from).joins.indexOf(0, from & OFFSET_MASK);
      from = this.skipGap(behind);
      if (from === behind) return this.previous(behind);
    }
  }

  /** Returns the slot of a key, or the complement of the slot at which it belongs. */
  search(key: Uint8Array, start: number, end: number): number {
    // Keys have long common prefixes. The bytes that the key shares with both bounds need no further comparison.
    let lowBytes = 0;
    let highBytes = 0;
    let low = 1;
    let high = this.leaves.length;
    // The first round searches the first keys of the leaves, and the second one the slots of a leaf.
    for (let shift = LEAF_BITS; ; shift = 0) {
      while (low < high) {
        const middle = (low + high) >>> 1;
        const order = this.compare(middle << shift, key, start, end, Math.min(lowBytes, highBytes));
        if (order === 0) return middle << shift;
        if (order < 0) {
          low = middle + 1;
          lowBytes = this.equalBytes;
        } else {
          high = middle;
          highBytes = this.equalBytes;
        }
      }
      if (shift === 0) {
        this.predecessorBytes = lowBytes;
        return ~low;
      }
      low = (low - 1) << LEAF_BITS;
      high = low + this.leafOf(low).count;
    }
  }

  /** Compares an entry with a key, of which the first `knownBytes` are known to be equal. */
  compare(slot: number, key: Uint8Array, start: number, end: number, knownBytes = 0): number {
    const { bytes } = this.buffer;
    const at = this.positionAt(slot) + 4;
    const length = u32At(bytes, at - 4) | 0;
    const shared = Math.min(length, end - start);
    let i = knownBytes;
    while (i < shared && bytes[at + i] === key[start + i]) i++;
    this.equalBytes = i;
    return i < shared ? bytes[at + i]! - key[start + i]! : length - (end - start);
  }

  /** Returns true if a key differs from its predecessor only in its last byte, as the entries of a queue do. */
  isConsecutive(slot: number): boolean {
    if (slot === 0) return false;
    const { bytes } = this.buffer;
    const start = this.positionAt(slot) + 4;
    const length = u32At(bytes, start - 4);
    this.compare(this.previous(slot), bytes, start, start + length);
    return this.equalBytes === length - 1;
  }

  private leafOf(slot: number): Leaf {
    return this.leaves[slot >> LEAF_BITS]!;
  }

  /** Turns the slot behind the entries of a leaf into the first slot of the next leaf. */
  private skipGap(slot: number): number {
    const isUsed = (slot & OFFSET_MASK) < this.leafOf(slot).count;
    return isUsed || slot === this.end ? slot : (slot | OFFSET_MASK) + 1;
  }

  private split(number: number): void {
    const leaf = this.leaves[number]!;
    this.leaves.splice(number + 1, 0, leaf.slice(LEAF_SLOTS / 2));
    leaf.count = LEAF_SLOTS / 2;
    leaf.joins.fill(0, leaf.count);
  }
}
