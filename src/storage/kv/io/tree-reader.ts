import { compareKeys } from '../keys.js';
import {
  childOf,
  F_BIGDATA,
  NODE_HEADER_BYTES,
  PAGE_HEADER_BYTES,
  type TreeRoot,
  u64At,
} from './lmdb-pages.js';

/** One read has at most this size, which a rented volume still counts as one operation. */
export const READ_BYTES_MAX = 256 * 1024;

/** Fills `target` from the position `at` of the data file. */
export type ReadInto = (target: Buffer, at: number) => void;

/** The keys from `start` to before `end`, whose pages have been read. */
export interface Window {
  readonly start: Uint8Array;
  readonly end: Uint8Array;
  /** The last key in the window. It is undefined if the window reaches the end of what was asked for. */
  readonly last: Uint8Array | undefined;
}

interface Run {
  readonly at: number;
  bytes: number;
}

/**
 * Reads the pages that hold some keys of an LMDB tree, so that they are in the page cache. It verifies nothing, and may throw
 * a RangeError on a damaged page.
 */
export class TreeReader {
  private readonly read: ReadInto;
  private readonly pageBytes: number;
  /** Each level of the tree has a buffer for its branch page. */
  private readonly branches: Buffer[] = [];
  /** Takes the leaves of a window, and then its large values. */
  private readonly content = Buffer.allocUnsafeSlow(READ_BYTES_MAX);

  constructor(read: ReadInto, pageBytes: number) {
    this.read = read;
    this.pageBytes = pageBytes;
  }

  /** Reads the leaf to which a key belongs, and returns the lowest key of the next leaf, or else `end`. */
  readLeaf(tree: TreeRoot, key: Uint8Array, end: Uint8Array): Uint8Array {
    const leaves: number[] = [];
    const next = this.findLeaves(tree.root, tree.depth, key, end, 1, leaves);
    this.read(this.content.subarray(0, this.pageBytes), leaves[0]! * this.pageBytes);
    return next ?? end;
  }

  /** Reads the leaf and the value of a key, and returns the lowest key behind it that needs further pages, or else `end`. */
  readEntry(tree: TreeRoot, key: Uint8Array, end: Uint8Array): Uint8Array {
    const { pageBytes } = this;
    const next = this.readLeaf(tree, key, end);
    const leaf = [this.content.subarray(0, pageBytes)];
    const behind = Buffer.concat([key], key.length + 1);
    const { unread = next } = entriesOf(leaf, behind, end, 0, pageBytes);
    for (const run of entriesOf(leaf, key, behind, pageBytes, pageBytes).values) this.readRun(run);
    return unread;
  }

  /** Reads the entries from `start` to before `end`, as far as `bytes` of leaves and as many of large values hold them. */
  readWindow(tree: TreeRoot, start: Uint8Array, end: Uint8Array, bytes: number): Window {
    const count = Math.ceil(bytes / this.pageBytes);
    for (let from = start; ;) {
      const leaves: number[] = [];
      const next = this.findLeaves(tree.root, tree.depth, from, end, count, leaves);
      const { values, last, unread } = entriesOf(this.readLeaves(leaves), from, end, bytes, this.pageBytes);
      for (const run of joined(values)) this.readRun(run);
      const windowEnd = unread ?? next;
      if (windowEnd === undefined) return { start, end, last: undefined };
      if (last !== undefined) return { start, end: windowEnd, last };
      // Only damage keeps the search from advancing.
      if (compareKeys(windowEnd, from) <= 0) throw new RangeError('keys are out of order');
      from = windowEnd;
    }
  }

  /** Adds leaves in key order until there are `count`. Returns the lowest key of the next one, if that is before `end`. */
  private findLeaves(
    number: number,
    depth: number,
    start: Uint8Array,
    end: Uint8Array,
    count: number,
    leaves: number[],
  ): Uint8Array | undefined {
    if (depth <= 1) return void leaves.push(number);
    const page = (this.branches[depth] ??= Buffer.allocUnsafeSlow(this.pageBytes));
    this.read(page, number * this.pageBytes);
    // The first key of a branch page is implicit.
    const first = firstIndexWhere(page, 1, key => compareKeys(key, start) > 0) - 1;
    for (let index = first; index < countOf(page); index++) {
      const node = nodeAt(page, index);
      if (index > first && compareKeys(keyOf(page, node), end) >= 0) return undefined;
      if (leaves.length >= count) return Buffer.from(keyOf(page, node));
      const next = this.findLeaves(childOf(page, node), depth - 1, start, end, count, leaves);
      if (next !== undefined) return next;
    }
    return undefined;
  }

  /** Reads pages in the order of the file, adjacent ones together, and returns them in the given order. */
  private readLeaves(numbers: readonly number[]): Buffer[] {
    const { content, pageBytes } = this;
    let offset = 0;
    for (const { at, bytes } of joined(numbers.map(one => ({ at: one * pageBytes, bytes: pageBytes })))) {
      this.read(content.subarray(offset, offset + bytes), at);
      offset += bytes;
    }
    const sorted = numbers.toSorted((one, other) => one - other);
    return numbers
      .map(one => sorted.indexOf(one) * pageBytes)
      .map(at => content.subarray(at, at + pageBytes));
  }

  private readRun({ at, bytes }: Run): void {
    for (let done = 0; done < bytes; done += READ_BYTES_MAX)
      this.read(this.content.subarray(0, bytes - done), at + done);
  }
}

/** Returns the first large values that make up `bytes`, the last key up to there, and the key of the next large value. */
function entriesOf(
  leaves: readonly Buffer[],
  start: Uint8Array,
  end: Uint8Array,
  bytes: number,
  pageBytes: number,
): { values: Run[]; last: Uint8Array | undefined; unread?: Uint8Array } {
  const values: Run[] = [];
  let [lastPage, lastNode, leftBytes] = [leaves[0]!, -1, bytes];
  const last = () => (lastNode < 0 ? undefined : Buffer.from(keyOf(lastPage, lastNode)));
  for (const page of leaves) {
    const first = firstIndexWhere(page, 0, key => compareKeys(key, start) >= 0);
    const behind = firstIndexWhere(page, first, key => compareKeys(key, end) >= 0);
    for (let index = first; index < behind; index++) {
      const node = nodeAt(page, index);
      if (page.readUInt16LE(node + 4) === F_BIGDATA) {
        const key = keyOf(page, node);
        if (leftBytes <= 0) return { values, last: last(), unread: Buffer.from(key) };
        const at = u64At(page, node + NODE_HEADER_BYTES + key.length) * pageBytes;
        const pages = Math.ceil((PAGE_HEADER_BYTES + page.readUInt32LE(node)) / pageBytes);
        values.push({ at, bytes: pages * pageBytes });
        leftBytes -= pages * pageBytes;
      }
      lastPage = page;
      lastNode = node;
    }
  }
  return { values, last: last() };
}

/** Sorts runs, and joins adjacent ones. */
function joined(runs: readonly Run[]): Run[] {
  const result: Run[] = [];
  for (const run of runs.toSorted((one, other) => one.at - other.at)) {
    const previous = result.at(-1);
    if (previous !== undefined && previous.at + previous.bytes === run.at) previous.bytes += run.bytes;
    else result.push({ ...run });
  }
  return result;
}

/** Returns the first node from `low` on whose key passes a test that all later keys pass too, or else the number of nodes. */
function firstIndexWhere(page: Buffer, low: number, passes: (key: Uint8Array) => boolean): number {
  let [from, to] = [low, countOf(page)];
  while (from < to) {
    const middle = (from + to) >>> 1;
    if (passes(keyOf(page, nodeAt(page, middle)))) to = middle;
    else from = middle + 1;
  }
  return from;
}

function countOf(page: Buffer): number {
  return page.readUInt16LE(20) >> 1;
}

function nodeAt(page: Buffer, index: number): number {
  return PAGE_HEADER_BYTES + page.readUInt16LE(PAGE_HEADER_BYTES + 2 * index);
}

function keyOf(page: Buffer, node: number): Uint8Array {
  return new Uint8Array(page.buffer, page.byteOffset + node + NODE_HEADER_BYTES, page.readUInt16LE(node + 6));
}
