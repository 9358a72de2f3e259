import type { HostId } from '../message.js';

const SLOTS_MIN = 16;

/** Slot that holds nothing: no host has this id. */
const FREE = 0;

/**
 * A hash table of hosts by id, with open addressing over a Float64Array that is at most half full. Every packet and every
 * rumour needs a lookup. A Map is slower, because it boxes ids of 53 bits and hashes them by a call.
 */
export class IdTable<V> {
  private ids = new Float64Array(SLOTS_MIN);
  private values: (V | undefined)[] = new Array(SLOTS_MIN).fill(undefined);
  private count = 0;

  get size(): number {
    return this.count;
  }

  get(id: HostId): V | undefined {
    return this.values[this.slotOf(id)];
  }

  set(id: HostId, value: V): void {
    const slot = this.slotOf(id);
    this.values[slot] = value;
    if (this.ids[slot] !== FREE) return;
    this.ids[slot] = id;
    this.count += 1;
    if (this.count * 2 > this.ids.length) this.resize(this.ids.length * 2);
  }

  delete(id: HostId): boolean {
    const { ids, values } = this;
    let hole = this.slotOf(id);
    if (ids[hole] === FREE) return false;
    // Entries that were displaced past the hole move back into it, so that no search ends too early.
    const mask = ids.length - 1;
    for (let at = (hole + 1) & mask; ids[at] !== FREE; at = (at + 1) & mask) {
      const ideal = idealSlotOf(ids[at]!, mask);
      if (((at - ideal) & mask) < ((at - hole) & mask)) continue;
      ids[hole] = ids[at]!;
      values[hole] = values[at];
      hole = at;
    }
    ids[hole] = FREE;
    values[hole] = undefined;
    this.count -= 1;
    return true;
  }

  clear(): void {
    this.ids = new Float64Array(SLOTS_MIN);
    this.values = new Array(SLOTS_MIN).fill(undefined);
    this.count = 0;
  }

  /** Returns the slot that has the id, or the free slot in which it belongs. */
  private slotOf(id: HostId): number {
    const { ids } = this;
    const mask = ids.length - 1;
    let slot = idealSlotOf(id, mask);
    for (let held = ids[slot]!; held !== id && held !== FREE; held = ids[slot]!) slot = (slot + 1) & mask;
    return slot;
  }

  private resize(slots: number): void {
    const { ids, values } = this;
    this.ids = new Float64Array(slots);
    this.values = new Array(slots).fill(undefined);
    this.count = 0;
    for (let at = 0; at < ids.length; at++) if (ids[at] !== FREE) this.set(ids[at]!, values[at]!);
  }
}

function idealSlotOf(id: HostId, mask: number): number {
  const mixed = Math.imul((id | 0) ^ Math.imul((id / 0x1_0000_0000) | 0, 0x9e3779b1), 0x85ebca6b);
  return (mixed ^ (mixed >>> 15)) & mask;
}
