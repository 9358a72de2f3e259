import { assert } from '../base/assert.js';
import type { LevelKey } from './level-key.js';

const UNIT_SHIFT = 3;
const UNIT_BYTES = 1 << UNIT_SHIFT;
/** A page has 128 KiB, enough for the longest possible level. */
const PAGE_UNITS_SHIFT = 14;
const PAGE_UNITS = 1 << PAGE_UNITS_SHIFT;
const FIRST_PAGE_UNITS = 32;
const NO_PAGE = Buffer.alloc(0);

/**
 * Stores the levels that are too long for a node, in units of 8 bytes. A level's address is the number of its first unit.
 * Freed space is reused for levels of the same number of units. The memory is paged, so growth copies at most 128 KiB,
 * and a page whose levels have all been released is given back.
 */
export class LevelArena {
  private pages: Buffer[] = [];
  /** The number of levels in each page. */
  private counts: number[] = [];
  /** One emptied page is kept, so that a level which comes and goes allocates nothing. */
  private spare: Buffer | undefined;
  private unitEnd = 0;
  private readonly free = new Map<number, number[]>();

  clear(): void {
    this.pages = [];
    this.counts = [];
    this.spare = undefined;
    this.unitEnd = 0;
    this.free.clear();
  }

  /** Copies the bytes of `key`; returns their first unit. */
  store(key: LevelKey): number {
    const { bytes, start, length } = key;
    const units = (length + UNIT_BYTES - 1) >> UNIT_SHIFT;
    const unit = this.free.get(units)?.pop() ?? this.take(units);
    const at = unit >> PAGE_UNITS_SHIFT;
    this.counts[at] = (this.counts[at] ?? 0) + 1;
    if (this.pages[at] === NO_PAGE) {
      this.pages[at] = this.spare ?? Buffer.allocUnsafeSlow(PAGE_UNITS << UNIT_SHIFT);
      this.spare = undefined;
    }
    const page = this.pageOf(unit);
    const to = offsetOf(unit);
    for (let i = 0; i < length; i++) page[to + i] = bytes[start + i]!;
    return unit;
  }

  private take(units: number): number {
    assert(units <= PAGE_UNITS, 'a level fits into a page');
    const used = this.unitEnd & (PAGE_UNITS - 1);
    const crosses = used !== 0 && used + units > PAGE_UNITS;
    const unit = crosses ? this.unitEnd + PAGE_UNITS - used : this.unitEnd;
    this.unitEnd = unit + units;
    assert(this.unitEnd < 2 ** 31, 'units are numbered by an int32');
    const last = unit >> PAGE_UNITS_SHIFT;
    const needBytes = ((unit & (PAGE_UNITS - 1)) + units) << UNIT_SHIFT;
    const page = this.pages[last];
    if (page === undefined || page.length < needBytes) {
      const grownBytes = last > 0 ? PAGE_UNITS << UNIT_SHIFT : firstPageBytes(needBytes);
      const grown = Buffer.allocUnsafeSlow(grownBytes);
      page?.copy(grown);
      this.pages[last] = grown;
    }
    return unit;
  }

  release(unit: number, length: number): void {
    const units = (length + UNIT_BYTES - 1) >> UNIT_SHIFT;
    const free = this.free.get(units);
    if (free === undefined) this.free.set(units, [unit]);
    else free.push(unit);
    const at = unit >> PAGE_UNITS_SHIFT;
    // The first page may be small, and the last is still being filled.
    if (--this.counts[at]! > 0 || at === 0 || at === this.pages.length - 1) return;
    this.spare = this.pages[at];
    this.pages[at] = NO_PAGE;
  }

  same(unit: number, key: LevelKey): boolean {
    const page = this.pageOf(unit);
    const from = offsetOf(unit);
    const { bytes, start, length } = key;
    for (let i = 0; i < length; i++) if (page[from + i] !== bytes[start + i]) return false;
    return true;
  }

  text(unit: number, length: number): string {
    const from = offsetOf(unit);
    return this.pageOf(unit).toString('utf8', from, from + length);
  }

  private pageOf(unit: number): Buffer {
    return this.pages[unit >> PAGE_UNITS_SHIFT]!;
  }
}

function offsetOf(unit: number): number {
  return (unit & (PAGE_UNITS - 1)) << UNIT_SHIFT;
}

/** The next power of two, for a page that starts small. */
function firstPageBytes(needBytes: number): number {
  let bytes = FIRST_PAGE_UNITS << UNIT_SHIFT;
  while (bytes < needBytes) bytes *= 2;
  return Math.min(bytes, PAGE_UNITS << UNIT_SHIFT);
}
