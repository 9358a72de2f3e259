import { type ByteWriter, u32At } from '../../../common/base/bytes.js';

const LEAF_BITS = 9; // @tiny 2 4
const LEAF_SLOTS = 1 << LEAF_BITS;
const OFFSET_MASK = LEAF_SLOTS - 1;

/** A leaf is split as soon as it is full, so the slot behind its last entry still belongs to it. */
class Leaf {
  count = 0;
  /** The length of a prefix that all present and future keys of the leaf share. */
  sharedBytes = 0;
  /** Has two words for each entry: its position and its head. */
  readonly words = new Int32Array(new ArrayBuffer(9 * LEAF_SLOTS), 0, 2 * LEAF_SLOTS);
  /** Holds 1 for each entry that is joined to its predecessor, and 0 in all other slots. */
  readonly joins = Buffer.from(this.words.buffer, 8 * LEAF_SLOTS);

  /** Returns a new leaf with the entries from `start` on. */
  slice(start: number): Leaf {
    const copy = new Leaf();
    copy.count = this.count - start;
    copy.sharedBytes = this.sharedBytes;
    copy.words.set(this.words.subarray(2 * start));
    copy.joins.set(this.joins.subarray(start));
    return copy;
  }
}

/**
 * Sorts the positions of keys that lie in a buffer as `u32 length, key`. It is a B-tree of two levels without removals.
 *
 * The keys are scattered over megabytes, so a comparison usually misses the CPU's cache. A leaf therefore holds the *head* of each
 * key, which decides most comparisons. A head is the first bits behind the prefix that all keys of the leaf share.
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
  /** The result of a search for the key that was last used. */
  private lastFound = ~0;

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
    return this.leafOf(slot).words[2 * (slot & OFFSET_MASK)]!;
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
    const start = position + 4;
    const end = start + u32At(bytes, position);
    const found = this.search(bytes, start, end);
    const slot = found < 0 ? ~found : found;
    const leaf = this.leafOf(slot);
    const offset = slot & OFFSET_MASK;
    const replaced = found < 0 ? -1 : leaf.words[2 * offset]!;
    if (found < 0) {
      if (this.isScattered(slot, bytes, start, end)) this.scattered++;
      leaf.words.copyWithin(2 * offset + 2, 2 * offset, 2 * leaf.count);
      leaf.words[2 * offset + 1] = headOf(bytes, start + leaf.sharedBytes, end);
      leaf.joins.copyWithin(offset + 1, offset, leaf.count++);
      this.size++;
    }
    leaf.words[2 * offset] = position;
    leaf.joins[offset] = 0;
    if (leaf.count === LEAF_SLOTS) this.split(slot >> LEAF_BITS);
    this.lastFound = offset < leaf.count ? slot : slot + LEAF_SLOTS / 2;
    const next = this.next(this.lastFound);
    this.leafOf(next).joins[next & OFFSET_MASK] = 0;
    return replaced;
  }

  private isScattered(slot: number, key: Uint8Array, start: number, end: number): boolean {
    if (slot === 0) return end - start > 1;
    this.compare(slot - 1, key, start, end, this.leafOf(slot).sharedBytes);
    return this.equalBytes < end - start - 1;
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
    for (let from = slot + 1; ;) {
      const behind = (from & ~OFFSET_MASK) + this.leafOf(from).joins.indexOf(0, from & OFFSET_MASK);
      from = this.skipGap(behind);
      if (from === behind) return this.previous(behind);
    }
  }

  /** Returns the slot of a key, or the complement of the slot at which it belongs. */
  search(key: Uint8Array, start: number, end: number): number {
    return (this.lastFound = this.searchNearLast(key, start, end) ?? this.searchAll(key, start, end));
  }

  /** Most keys are read just before they are written, and those of a queue come in order. */
  private searchNearLast(key: Uint8Array, start: number, end: number): number | undefined {
    const { lastFound } = this;
    const gap = lastFound < 0 ? ~lastFound : lastFound + 1;
    const before = gap === 0 ? -1 : this.compare(gap - 1, key, start, end);
    if (before >= 0) return before === 0 ? gap - 1 : undefined;
    if (gap === this.end) return ~gap;
    const next = this.skipGap(gap);
    const behind = this.compare(next, key, start, end);
    if (behind === 0) return next;
    return behind > 0 ? ~gap : undefined;
  }

  private searchAll(key: Uint8Array, start: number, end: number): number {
    // Keys have long common prefixes. The bytes that the key shares with both bounds need no further comparison.
    let lowBytes = 0;
    let highBytes = 0;
    let low = 1;
    let high = this.leaves.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const order = this.compare(middle << LEAF_BITS, key, start, end, Math.min(lowBytes, highBytes));
      if (order === 0) return middle << LEAF_BITS;
      if (order < 0) {
        low = middle + 1;
        lowBytes = this.equalBytes;
      } else {
        high = middle;
        highBytes = this.equalBytes;
      }
    }
    return this.searchLeaf((low - 1) << LEAF_BITS, key, start, end, lowBytes, highBytes);
  }

  /** Continues a search in the leaf whose first slot is `first`. */
  private searchLeaf(
    first: number,
    key: Uint8Array,
    start: number,
    end: number,
    lowBytes: number,
    highBytes: number,
  ): number {
    const { words, count, sharedBytes } = this.leafOf(first);
    const head = headOf(key, start + sharedBytes, end);
    let low = 0;
    for (let high = count; low < high;) {
      const middle = (low + high) >>> 1;
      let order = words[2 * middle + 1]! - head;
      if (order === 0) {
        order = this.compare(first + middle, key, start, end, Math.min(lowBytes, highBytes));
        if (order === 0) return first + middle;
        if (order < 0) lowBytes = this.equalBytes;
        else highBytes = this.equalBytes;
      }
      if (order < 0) low = middle + 1;
      else high = middle;
    }
    return ~(first + low);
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
    this.renewHeads(number);
    this.renewHeads(number + 1);
  }

  /** The keys of a leaf lie between its first key and that of the next leaf. The outer leaves lack one of those bounds. */
  private renewHeads(number: number): void {
    if (number === 0 || number === this.leaves.length - 1) return;
    const { bytes } = this.buffer;
    const leaf = this.leaves[number]!;
    const { words } = leaf;
    this.compare((number + 1) << LEAF_BITS, bytes, words[0]! + 4, words[0]! + 4 + u32At(bytes, words[0]!));
    if (this.equalBytes === leaf.sharedBytes) return;
    leaf.sharedBytes = this.equalBytes;
    for (let at = 0; at < 2 * leaf.count; at += 2) {
      const start = words[at]! + 4;
      words[at + 1] = headOf(bytes, start + leaf.sharedBytes, start + u32At(bytes, start - 4));
    }
  }
}

/** Returns the first 30 bits from `start` on, with zeros behind `end`. If two heads differ, their keys have the same order. */
function headOf(key: Uint8Array, start: number, end: number): number {
  let head = 0;
  for (let at = start; at < start + 4; at++) head = (head << 8) | (at < end ? key[at]! : 0);
  return head >>> 2;
}
