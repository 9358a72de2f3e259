import { assert } from '../base/assert.js';
import type { ValueList } from './value-list.js';

export const PARTS = 256;

/** The words of a slot. A slot whose value is 0 is free. */
const VALUE = 0;
const HIGH = 1;
const LOW = 2;
const WORDS = 3;

const SLOTS_MIN = 4;
/** All parts without values share this free slot, which is never written. */
const EMPTY = new Int32Array(WORDS);

export function partOf(high: number): number {
  return high >>> 24;
}

/**
 * Maps fingerprints of 64 bits to positive 32-bit values. A fingerprint may have several slots, also with the same value.
 *
 * Each part is a hash table with linear probing that grows and shrinks by itself, so that no change rehashes more than a
 * small share of all slots. A part is at most three quarters full, which makes 16 to 32 bytes for a value while it grows.
 */
export class FingerprintSlots {
  size = 0;
  private readonly parts: Int32Array[] = new Array(PARTS).fill(EMPTY);
  /** The number of slots of each part, less one. */
  private readonly masks = new Int32Array(PARTS);
  private readonly sizes = new Int32Array(PARTS);

  /** Appends the values of a fingerprint. */
  find(high: number, low: number, out: ValueList): void {
    const part = partOf(high);
    const slots = this.parts[part]!;
    const mask = this.masks[part]!;
    for (let slot = low & mask; ; slot = (slot + 1) & mask) {
      const at = slot * WORDS;
      const value = slots[at + VALUE]!;
      if (value === 0) return;
      if (slots[at + LOW] === low && slots[at + HIGH] === high) out.push(value);
    }
  }

  add(high: number, low: number, value: number): void {
    assert(value > 0, 'the value of a slot is positive');
    const part = partOf(high);
    const count = this.masks[part]! + 1;
    if (++this.sizes[part]! * 4 > count * 3) this.resize(part, Math.max(SLOTS_MIN, count * 2));
    insert(this.parts[part]!, this.masks[part]!, high, low, value);
    this.size++;
  }

  /** Frees one slot with this fingerprint and value, which must exist. */
  remove(high: number, low: number, value: number): void {
    const part = partOf(high);
    const slots = this.parts[part]!;
    const mask = this.masks[part]!;
    let slot = low & mask;
    for (; ; slot = (slot + 1) & mask) {
      const at = slot * WORDS;
      assert(slots[at + VALUE] !== 0, 'a slot that is removed was added before');
      if (slots[at + VALUE] === value && slots[at + LOW] === low && slots[at + HIGH] === high) break;
    }
    vacate(slots, mask, slot);
    this.size--;
    const size = --this.sizes[part]!;
    if (size === 0) this.resize(part, 0);
    else if (size * 8 < mask) this.resize(part, (mask + 1) / 2);
  }

  /** Visits the slots of a part in a scattered order, because their own order would form long runs in a growing copy. */
  visit(part: number, visitor: (high: number, low: number, value: number) => void): void {
    const slots = this.parts[part]!;
    const mask = this.masks[part]!;
    const stride = Math.floor(mask * 0.618) | 1;
    for (let n = 0, slot = 0; n <= mask; n++, slot = (slot + stride) & mask) {
      const at = slot * WORDS;
      if (slots[at + VALUE] !== 0) visitor(slots[at + HIGH]!, slots[at + LOW]!, slots[at + VALUE]!);
    }
  }

  private resize(part: number, count: number): void {
    const old = this.parts[part]!;
    const slots = count === 0 ? EMPTY : new Int32Array(count * WORDS);
    const mask = Math.max(count - 1, 0);
    for (let at = 0; at < old.length; at += WORDS)
      if (old[at + VALUE] !== 0) insert(slots, mask, old[at + HIGH]!, old[at + LOW]!, old[at + VALUE]!);
    this.parts[part] = slots;
    this.masks[part] = mask;
  }
}

function insert(slots: Int32Array, mask: number, high: number, low: number, value: number): void {
  let slot = low & mask;
  while (slots[slot * WORDS + VALUE] !== 0) slot = (slot + 1) & mask;
  slots[slot * WORDS + VALUE] = value;
  slots[slot * WORDS + HIGH] = high;
  slots[slot * WORDS + LOW] = low;
}

/** Frees a slot, and moves later members of its run back, so that no probe stops early. */
function vacate(slots: Int32Array, mask: number, freed: number): void {
  let hole = freed;
  for (let slot = (hole + 1) & mask; slots[slot * WORDS + VALUE] !== 0; slot = (slot + 1) & mask) {
    const home = slots[slot * WORDS + LOW]! & mask;
    if (((slot - home) & mask) < ((slot - hole) & mask)) continue;
    for (let word = 0; word < WORDS; word++) slots[hole * WORDS + word] = slots[slot * WORDS + word]!;
    hole = slot;
  }
  slots[hole * WORDS + VALUE] = 0;
}
