import { closeSync, fstatSync, openSync, readSync } from 'node:fs';
import { NO_BYTES, u32At } from '../../../common/base/bytes.js';
import { ShoalError } from '../../../common/base/errors.js';
import type { OnProgress } from '../../../common/base/progress.js';
import { crc32c } from '../engine/crc32c.js';
import { compareKeys } from '../keys.js';
import { diskError } from './disk-error.js';
import {
  childOf,
  F_BIGDATA,
  findRoots,
  NODE_HEADER_BYTES,
  P_BRANCH,
  P_LEAF,
  P_META,
  P_OVERFLOW,
  PAGE_HEADER_BYTES,
  type TreeRoot,
  u64At,
} from './lmdb-pages.js';
import { loadNativeChecksum } from './native-checksum.js';
import { PageQueue, type PageRun } from './page-queue.js';

export interface Damage {
  readonly what: string;
  /** The key of the record that is lost. */
  readonly key?: Uint8Array;
  /** Its value, of which any byte may be wrong. */
  readonly value?: Uint8Array;
  /** The intact keys between which an unknown number of records is lost. */
  readonly gap?: { readonly after: Uint8Array | null; readonly before: Uint8Array | null };
}

export interface FileVisitor {
  /** Receives each record that matches its checksum. Key and value are valid during the call. */
  record(key: Uint8Array, value: Uint8Array): void;
  /** If this is given, the check reports damage instead of throwing, and goes on with whatever it can still reach. */
  readonly damaged?: ((damage: Damage) => void) | undefined;
}

/**
 * Checks a whole LMDB data file before LMDB maps it, by reading every page that the last commit reaches. It follows
 * LMDB's format 2 (the structs MDB_page_header, MDB_meta and MDB_node in mdb.c), and verifies the following:
 * - The two meta pages have the right magic and version, and belong to consecutive transactions in the right order.
 * - The file contains every page that a tree refers to.
 * - Each page has the right number and kind, is used only once, and is not newer than the commit. Its nodes lie within
 *   the page, and their keys ascend within the bounds that the parent sets.
 * - Each record matches its checksum (data-file.ts).
 * - The numbers of pages and entries match the header.
 *
 * It also checks the structure of the free list, which LMDB follows when it writes.
 *
 * The pages of an aged file are scattered, so reading them in key order takes an operation of the disk for each. Only
 * a visitor needs that order. Without one, leaves and large values wait in two queues of `queueBytesMax`, and are read
 * in the order of the file.
 *
 * @returns the id of the last commit, or 0 if there is no file or nothing was ever committed.
 * @throws SHOAL_STORAGE_CORRUPT, or an error of `diskError`.
 */
export function checkLmdbFile(
  path: string,
  visitor?: FileVisitor,
  onProgress?: OnProgress,
  queueBytesMax = QUEUE_BYTES_MAX,
): number {
  return checkWith(path, (fd, bytes) => new FileWalk(fd, bytes, visitor, onProgress).run(queueBytesMax));
}

/** Like {@link checkLmdbFile}, but reads only the two meta pages. */
export function checkLmdbHeaders(path: string): number {
  return checkWith(path, (fd, bytes) => new FileWalk(fd, bytes, undefined).headers()[0].txnId);
}

function checkWith(path: string, check: (fd: number, bytes: number) => number): number {
  loadNativeChecksum();
  let fd: number;
  try {
    fd = openSync(path, 'r');
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return 0;
    throw diskError(`cannot read ${path}`, error);
  }
  try {
    const bytes = fstatSync(fd).size;
    return bytes === 0 ? 0 : check(fd, bytes);
  } catch (error) {
    if (error instanceof Unreadable)
      throw new ShoalError('SHOAL_STORAGE_CORRUPT', `${path}: ${error.message}`);
    throw (error as NodeJS.ErrnoException).syscall ? diskError(`cannot read ${path}`, error) : error;
  } finally {
    closeSync(fd);
  }
}

const MAGIC = 0xbeefc0de;
const VERSION = 2;
/** All bits are set, which `u64At` rounds to this number. */
const NO_PAGE = 2 ** 64;
const META_AT = PAGE_HEADER_BYTES;
const META_DBS_AT = META_AT + 24;
const DB_BYTES = 48;
export const META_BYTES = META_DBS_AT + 2 * DB_BYTES + 24;
const CRC_BYTES = 4;
/** A queue of this size holds about half a million pages. A file with more is read in several passes. */
const QUEUE_BYTES_MAX = 32 * 1024 * 1024; // @tiny 64 4096
const BAD_CHECKSUM = 'a record fails its checksum';

interface Tree extends TreeRoot {
  /** The numbers of pages and entries are unknown if the header is lost. */
  readonly counts?: Counts;
}

interface Counts {
  branch: number;
  leaf: number;
  overflow: number;
  entries: number;
}

/** The main tree of a commit. */
interface Commit {
  readonly pageBytes: number;
  readonly txnId: number;
  readonly main: Tree;
}

interface Meta extends Commit {
  readonly lastPage: number;
  readonly free: Tree;
}

class Unreadable extends Error {}

class FileWalk {
  private readonly visitor: FileVisitor | undefined;
  /** The reason why records after `lastKey` were skipped, until the next intact one is found. */
  private gapReason: string | undefined;
  private readonly doubts = new Set<string>();
  private readonly fd: number;
  private readonly fileBytes: number;
  private pageBytes = 4096;
  private lastPage = 0;
  private txnId = 0;
  private seen: Uint8Array = NO_BYTES;
  private counts: Counts = { branch: 0, leaf: 0, overflow: 0, entries: 0 };
  private treeDepth = 0;
  private checksums = false;
  private lastKey: Uint8Array | null = null;
  private floor: Uint8Array | null = null;
  private readonly onProgress: OnProgress | undefined;
  /** The size of the pages of the tree that is being read. */
  private treeBytes = 0;
  /** Each level of the tree reads its pages into one buffer. Large values and the headers share the first. */
  private readonly buffers: Buffer[] = [];
  /** The unread pages of the main tree. The key of a leaf is its lower bound, and the upper bound of the leaf before. */
  private queues: { readonly leaves: PageQueue; readonly values: PageQueue } | undefined;

  constructor(fd: number, fileBytes: number, visitor: FileVisitor | undefined, onProgress?: OnProgress) {
    this.onProgress = onProgress;
    this.visitor = visitor;
    this.fd = fd;
    this.fileBytes = fileBytes;
  }

  /** Returns the commit that was read. */
  run(queueBytesMax: number): number {
    this.skipIfUnreadable(() => this.walk(queueBytesMax));
    this.endGap(null);
    return this.txnId;
  }

  headers(): [last: Meta, previous: Meta] {
    const first = this.meta(0, 0);
    this.pageBytes = first.pageBytes;
    const second = this.meta(1, first.pageBytes);
    if (second.pageBytes !== first.pageBytes) this.doubt('its headers disagree about the page size');
    // In a new file both ids are 0. Afterwards, even and odd transactions alternate between the two meta pages.
    const fresh = first.txnId === 0 && second.txnId === 0;
    const neighbours = Math.abs(first.txnId - second.txnId) === 1;
    if (!fresh && !(neighbours && first.txnId % 2 === 0 && second.txnId % 2 === 1))
      this.doubt('its headers are not of neighbouring commits');
    return first.txnId >= second.txnId ? [first, second] : [second, first];
  }

  private walk(queueBytesMax: number): void {
    const [meta, previous] = this.headers();
    if (this.visitor?.damaged) return this.salvage([meta, previous]);
    this.lastPage = meta.lastPage;
    this.txnId = meta.txnId;
    // The file may end before the last page, because a page that is freed in the transaction that allocated it is never
    // written. Such files occur after a kill -9. The walk still detects a missing page that a tree refers to.
    this.seen = new Uint8Array(Math.floor(meta.lastPage / 8) + 1);
    this.tree(meta.free, false);
    const queueAt = (depth: number) =>
      new PageQueue(
        (at, bytes) => this.read(at, bytes, depth),
        this.pageBytes,
        Math.min(queueBytesMax, this.fileBytes),
      );
    if (this.visitor === undefined) this.queues = { leaves: queueAt(meta.main.depth), values: queueAt(0) };
    this.tree(meta.main, true);
  }

  /**
   * Reads the last commit, or an earlier one if far more of that can be reached, as after damage to a root. If a header
   * is damaged, the roots of the newest commits are searched among all pages.
   */
  private salvage(headers: readonly Commit[]): void {
    const last = this.survey(headers[0]!);
    if (this.doubts.size === 0 && 2 * last.records > last.commit.main.counts!.entries)
      return this.readRecords(last.commit);
    const found = findRoots(this.fd, this.fileBytes, this.onProgress).map(
      ({ pageBytes, txnId, ...main }) => ({
        pageBytes,
        txnId,
        main,
      }),
    );
    // Pages that are newer than an intact header belong to a commit that was never finished.
    const earlier = found.filter(({ txnId }) => this.doubts.size > 0 || txnId <= last.commit.txnId);
    const surveys = [...headers, ...earlier].map(commit => this.survey(commit));
    const most = Math.max(...surveys.map(({ records }) => records));
    const usable = surveys
      .filter(({ records }) => 2 * records >= most)
      .sort((a, b) => b.commit.txnId - a.commit.txnId);
    const best =
      usable.find(({ commit, isWhole }) => isWhole && commit.txnId === usable[0]!.commit.txnId) ?? usable[0]!;
    if (best.commit.txnId < last.commit.txnId)
      this.doubt('its last commit is lost, so an earlier one is read');
    this.readRecords(best.commit);
  }

  private survey(commit: Commit): { commit: Commit; records: number; isWhole: boolean } {
    const result = { commit, records: 0, isWhole: true };
    const visitor = { record: () => result.records++, damaged: () => (result.isWhole = false) };
    const walk = new FileWalk(this.fd, this.fileBytes, visitor, this.onProgress);
    walk.readRecords(commit);
    walk.endGap(null);
    return result;
  }

  private readRecords({ pageBytes, txnId, main }: Commit): void {
    this.pageBytes = pageBytes;
    this.txnId = txnId;
    this.lastPage = Math.floor(this.fileBytes / this.pageBytes);
    this.seen = new Uint8Array(Math.floor(this.lastPage / 8) + 1);
    this.skipIfUnreadable(() => this.tree(main, true));
  }

  private fail(what: string): never {
    throw new Unreadable(what);
  }

  /** Reports damage behind which a salvage can read on, because each record has its own checksum. */
  private doubt(what: string): void {
    if (this.visitor?.damaged === undefined) this.fail(what);
    if (!this.doubts.has(what)) this.visitor.damaged({ what });
    this.doubts.add(what);
  }

  private skipIfUnreadable(read: () => void): void {
    try {
      read();
    } catch (error) {
      this.skip(error);
    }
  }

  /** Notes that a salvage leaves out a part of the file, also one that the disk cannot read. Otherwise it throws. */
  private skip(error: unknown): void {
    const isDamage = error instanceof Unreadable || (error as NodeJS.ErrnoException).code === 'EIO';
    if (!isDamage || this.visitor?.damaged === undefined) throw error;
    this.gapReason ??= (error as Error).message;
  }

  private endGap(before: Uint8Array | null): void {
    if (this.gapReason === undefined) return;
    const gap = { after: this.lastKey && Buffer.from(this.lastKey), before: before && Buffer.from(before) };
    this.visitor?.damaged?.({ what: this.gapReason, gap });
    this.gapReason = undefined;
  }

  /** Returns a buffer that begins with the wanted bytes, until the next read for the same depth. */
  private read(at: number, bytes: number, depth = 0): Buffer {
    if ((this.buffers[depth]?.length ?? 0) < bytes) this.buffers[depth] = Buffer.allocUnsafeSlow(bytes);
    const out = this.buffers[depth]!;
    let done = 0;
    while (done < bytes) {
      const count = readSync(this.fd, out, done, bytes - done, at + done);
      if (count === 0) this.fail('it is cut short');
      done += count;
    }
    return out;
  }

  private meta(index: number, at: number): Meta {
    const page = this.read(at, META_BYTES);
    if ((page.readUInt16LE(18) & P_META) === 0) this.doubt('it has no header');
    if (page.readUInt32LE(META_AT) !== MAGIC) this.doubt('it has no header');
    if ((page.readUInt32LE(META_AT + 4) & 0xffff) !== VERSION)
      this.doubt('its header is of an unknown version');
    if (Number(page.readBigUInt64LE(0)) !== index) this.doubt('a header is out of its place');
    const pageBytes = page.readUInt32LE(META_DBS_AT);
    const isPageSize = pageBytes >= 512 && pageBytes <= 65_536 && (pageBytes & (pageBytes - 1)) === 0;
    if (!isPageSize) this.doubt('its page size is absurd');
    const lastPageAt = META_DBS_AT + 2 * DB_BYTES;
    const lastPage = page.readBigUInt64LE(lastPageAt);
    const txnId = page.readBigUInt64LE(lastPageAt + 8);
    if (lastPage > BigInt(this.fileBytes) || txnId > BigInt(Number.MAX_SAFE_INTEGER))
      this.doubt('its header is absurd');
    return {
      pageBytes: isPageSize ? pageBytes : this.pageBytes,
      lastPage: Number(lastPage),
      txnId: Number(txnId),
      free: readTree(page, META_DBS_AT),
      main: readTree(page, META_DBS_AT + DB_BYTES),
    };
  }

  private tree(tree: Tree, checksums: boolean): void {
    this.counts = { branch: 0, leaf: 0, overflow: 0, entries: 0 };
    this.checksums = checksums;
    this.lastKey = null;
    this.floor = null;
    this.treeDepth = tree.depth;
    this.treeBytes = tree.counts ? this.bytesOf(tree.counts) : this.fileBytes;
    if (tree.root !== NO_PAGE) this.page(tree.root, 1);
    else if (tree.counts?.entries !== 0) this.doubt('a tree has entries and no root');
    this.checkQueuedLeaves(null);
    this.checkQueuedValues();
    if (tree.counts === undefined) return;
    const { branch, leaf, overflow, entries } = this.counts;
    if (branch !== tree.counts.branch || leaf !== tree.counts.leaf) this.doubt('pages are missing');
    if (overflow !== tree.counts.overflow || entries !== tree.counts.entries)
      this.doubt('entries are missing');
  }

  private bytesOf({ branch, leaf, overflow }: Counts): number {
    return (branch + leaf + overflow) * this.pageBytes;
  }

  private claim(first: number, pages: number): void {
    if (first < 2 || first + pages - 1 > this.lastPage) this.fail('a page number is out of bounds');
    for (let i = first; i < first + pages; i++) {
      if (this.seen[i >> 3]! & (1 << (i & 7))) this.fail('a page is in two places');
      this.seen[i >> 3]! |= 1 << (i & 7);
    }
  }

  private page(number: number, depth: number): void {
    if (depth > this.treeDepth) this.doubt('a tree is deeper than it says');
    this.claim(number, 1);
    const { queues, floor, pageBytes } = this;
    if (queues === undefined || depth < this.treeDepth)
      return this.checkPage(this.read(number * pageBytes, pageBytes, depth), number, depth);
    if (queues.leaves.isFull) this.checkQueuedLeaves(floor);
    queues.leaves.add({ first: number, pages: 1, bytes: pageBytes, key: floor ?? NO_BYTES });
  }

  /** `end` is the upper bound of the leaf that was queued last. */
  private checkQueuedLeaves(end: Uint8Array | null): void {
    this.queues?.leaves.drain(({ first, key }, page, nextKey) => {
      this.floor = key;
      this.checkPage(page, first, this.treeDepth);
      const ceiling = nextKey ?? end;
      if (ceiling !== null) this.checkFollows(ceiling);
      this.lastKey = null;
    });
  }

  private checkQueuedValues(): void {
    this.queues?.values.drain((run, content) => {
      this.checkOverflow(run, content);
      if (!isIntact(run.key, content, PAGE_HEADER_BYTES, run.bytes)) this.fail(BAD_CHECKSUM);
      this.onProgress?.(this.bytesOf(this.counts), this.treeBytes);
    });
  }

  private checkPage(page: Buffer, number: number, depth: number): void {
    if (u64At(page, 0) !== number) this.doubt('a page is not the one it should be');
    if (u64At(page, 8) > this.txnId) this.doubt('a page is younger than the last commit');
    const flags = page.readUInt16LE(18);
    const isLowest = depth === this.treeDepth;
    const leaf = flags === P_LEAF || (flags !== P_BRANCH && isLowest);
    if (flags !== (isLowest ? P_LEAF : P_BRANCH)) this.doubt('a page is of the wrong kind');
    const lower = page.readUInt16LE(20);
    const upper = page.readUInt16LE(22);
    const nodesEnd = this.pageBytes - PAGE_HEADER_BYTES;
    const count = Math.min(lower, nodesEnd) >> 1;
    if (count === 0) this.fail('a page is empty');
    if (lower % 2 !== 0 || lower > upper || upper > nodesEnd) this.doubt('a page has absurd bounds');
    if (leaf) {
      this.counts.leaf++;
      this.counts.entries += count;
    } else this.counts.branch++;
    for (let i = 0; i < count; i++) {
      const at = page.readUInt16LE(PAGE_HEADER_BYTES + i * 2);
      try {
        if (at + NODE_HEADER_BYTES > nodesEnd) this.fail('a node lies outside its page');
        if (at < upper) this.doubt('a node lies outside its page');
        if (leaf) this.leafNode(page, PAGE_HEADER_BYTES + at);
        else this.branchNode(page, PAGE_HEADER_BYTES + at, i, depth);
      } catch (error) {
        this.skip(error);
      }
    }
    // The next leaf overwrites this one.
    if (leaf) this.lastKey &&= Buffer.from(this.lastKey);
    if (this.checksums) this.onProgress?.(this.bytesOf(this.counts), this.treeBytes);
  }

  private branchNode(page: Buffer, node: number, index: number, depth: number): void {
    const child = childOf(page, node);
    const keyBytes = page.readUInt16LE(node + 6);
    if (node + NODE_HEADER_BYTES + keyBytes > this.pageBytes) this.doubt('a key lies outside its page');
    if (index === 0) {
      // The first key of a branch page is implicit, and stands for the smallest key of its subtree.
      this.page(child, depth + 1);
      return;
    }
    const separator = page.subarray(node + NODE_HEADER_BYTES, node + NODE_HEADER_BYTES + keyBytes);
    this.checkFollows(separator);
    // From here on every key must be at least the separator, which its leaf checks against `floor`.
    this.floor = separator;
    this.page(child, depth + 1);
  }

  private checkFollows(key: Uint8Array): void {
    if (this.lastKey !== null && this.compare(this.lastKey, key) >= 0) this.doubt('keys are out of order');
  }

  private advanceTo(key: Uint8Array): void {
    this.endGap(key);
    this.checkFollows(key);
    if (this.floor !== null && this.compare(key, this.floor) < 0) this.doubt('keys are out of order');
    this.floor = null;
    this.lastKey = key;
  }

  private compare(a: Uint8Array, b: Uint8Array): number {
    // The free list is ordered by transaction, a little-endian number.
    return this.checksums ? compareKeys(a, b) : u64At(a, 0) - u64At(b, 0);
  }

  private leafNode(page: Buffer, node: number): void {
    const dataBytes = page.readUInt32LE(node);
    const flags = page.readUInt16LE(node + 4);
    const keyBytes = page.readUInt16LE(node + 6);
    const dataAt = node + NODE_HEADER_BYTES + keyBytes;
    if (flags !== 0 && flags !== F_BIGDATA) this.fail('a node is of the wrong kind');
    const inPage = flags === F_BIGDATA ? 24 : dataBytes;
    if (keyBytes === 0 || dataAt + inPage > this.pageBytes) this.fail('a node lies outside its page');
    if (!this.checksums && keyBytes !== 8) this.fail('the free list has an absurd key');
    const key = page.subarray(node + NODE_HEADER_BYTES, dataAt);
    const run = flags === F_BIGDATA ? this.claimOverflow(page, dataAt, dataBytes, key) : undefined;
    if (run && this.queues) {
      if (this.queues.values.isFull) this.checkQueuedValues();
      this.queues.values.add(run);
      return this.advanceTo(key);
    }
    const data = run ? this.read(run.first * this.pageBytes, run.bytes) : page;
    if (run) this.checkOverflow(run, data);
    const start = run ? PAGE_HEADER_BYTES : dataAt;
    const end = start + dataBytes;
    if (this.checksums && !isIntact(key, data, start, end)) {
      return this.visitor?.damaged
        ? this.visitor.damaged({
            what: BAD_CHECKSUM,
            key: Buffer.from(key),
            value: Buffer.from(data.subarray(start + CRC_BYTES, end)),
          })
        : this.fail(BAD_CHECKSUM);
    }
    this.advanceTo(key);
    if (this.checksums) this.visitor?.record(key, data.subarray(start + CRC_BYTES, end));
    else this.freePages(data.subarray(start, end));
  }

  /**
   * Checks that no page on the free list is in use. A record is a count followed by that many words. A word is a page
   * number, 0 for an empty slot, or a negative run length that is followed by the run's first page.
   */
  private freePages(data: Buffer): void {
    if (data.length < 8 || data.length % 8 !== 0) this.fail('the free list has an absurd record');
    const count = data.readBigUInt64LE(0);
    if (count > BigInt(data.length / 8 - 1)) this.fail('the free list has an absurd record');
    const end = (Number(count) + 1) * 8;
    for (let at = 8; at < end; at += 8) {
      const word = data.readBigInt64LE(at);
      if (word === 0n) continue;
      if (word > 0n) this.claim(Number(word), 1);
      else {
        at += 8;
        if (at >= end || -word > BigInt(this.lastPage)) this.fail('the free list has an absurd record');
        this.claim(u64At(data, at), Number(-word));
      }
    }
  }

  /** The node of a large value names a run of pages (u64 first, u64 transaction, u64 count), which may be oversized. */
  private claimOverflow(page: Buffer, at: number, dataBytes: number, key: Uint8Array): PageRun {
    const [first, pages, bytes] = [u64At(page, at), u64At(page, at + 16), PAGE_HEADER_BYTES + dataBytes];
    if (pages > this.lastPage || pages * this.pageBytes < bytes)
      this.fail('a large value does not fit its pages');
    this.claim(first, pages);
    return { first, pages, bytes, key };
  }

  private checkOverflow({ first, pages }: PageRun, content: Buffer): void {
    if (
      u64At(content, 0) !== first ||
      content.readUInt16LE(18) !== P_OVERFLOW ||
      content.readUInt32LE(20) !== pages
    )
      this.fail('a page is not the one it should be');
    this.counts.overflow += pages;
  }
}

function isIntact(key: Uint8Array, data: Uint8Array, start: number, end: number): boolean {
  return (
    end - start >= CRC_BYTES &&
    crc32c(data, start + CRC_BYTES, end, crc32c(key, 0, key.length)) === u32At(data, start)
  );
}

/** Returns the main tree that a meta page names, or undefined if it is empty. Nothing is verified. */
export function mainTreeOf(meta: Buffer): TreeRoot | undefined {
  const tree = readTree(meta, META_DBS_AT + DB_BYTES);
  return tree.root === NO_PAGE ? undefined : tree;
}

function readTree(page: Buffer, at: number): Tree {
  return {
    depth: page.readUInt16LE(at + 6),
    counts: {
      branch: u64At(page, at + 8),
      leaf: u64At(page, at + 16),
      overflow: u64At(page, at + 24),
      entries: u64At(page, at + 32),
    },
    root: u64At(page, at + 40),
  };
}
