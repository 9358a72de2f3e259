import { closeSync, fstatSync, openSync, readSync } from 'node:fs';
import { performance } from 'node:perf_hooks';
import { compareKeys } from '../keys.js';
import { adviseRandomReads } from './cache-advice.js';
import { META_BYTES, mainTreeOf } from './lmdb-check.js';
import type { TreeRoot } from './lmdb-pages.js';
import { READ_BYTES_MAX, TreeReader, type Window } from './tree-reader.js';

/** Only Linux reports the page faults and the reads on which this class depends. Other systems keep their own read-ahead. */
export const REPLACES_SYSTEM_READ_AHEAD = process.platform === 'linux';

/** The page faults are sampled after so many entries. A value also counts once for each KiB. */
const SAMPLE_ENTRIES = 128; // @tiny 1 8
const BYTES_PER_ENTRY = 1024;
/** So many major page faults in a sample cost more than reading ahead does. */
const FAULTS_MIN = 2; // @tiny 0 2
/** Reading ahead ends when it has taken this much more time than it has waited for the disk. */
const OVERHEAD_MS_MAX = 50;
/** A search of the tree that takes longer than this has waited for a CPU. */
const SEARCH_MS_MAX = 1;
/** No disk answers faster than this. */
const DISK_READ_MS_MIN = 0.03;
/** A scan's window doubles while it takes less than this time, and is halved otherwise. */
const WINDOW_MS = 10;
/** A file of up to this share of the store's memory can stay in the page cache. */
const CACHED_SHARE_MAX = 1 / 2;
/** Whole pieces are read from the disk up to the size of the file in this time, in case it does not stay. */
const REFILL_MS = 60_000;
/** The file may be read this often without a pause, because a backup or another program can displace it once more. */
const REFILLS_AT_ONCE = 2;
/** No key is as large as this one. */
const END = Buffer.alloc(4096, 0xff);

/** A commit whose pages are protected from reuse, with the parts of it that were read last. */
export interface CommitView {
  readonly tree: TreeRoot | undefined;
  readonly isSnapshot: boolean;
  window?: Window;
  windowBytes?: number;
  lookedUp?: Pick<Window, 'start' | 'end'>;
  changedLeaf?: Pick<Window, 'start' | 'end'>;
}

/**
 * Reads the pages of a data file shortly before LMDB needs them, while they are missing from the page cache.
 *
 * LMDB maps the file. For each missing page, Linux would read the device's whole `read_ahead_kb` around it, which displaces
 * the useful pages of a small cache. That is therefore turned off, but each 4 KiB then take a disk operation of their own.
 * So when page faults show that the cache lacks pages, this class finds them in the tree, and reads each whole: one page for a
 * lookup, and a growing window for a scan. If the file fits into the memory, it first reads the *piece* of 256 KiB that
 * has the page, which takes the same single operation.
 *
 * Its only effect is on the page cache. It ignores all errors, which LMDB's own read then meets.
 */
export class ReadAhead {
  isActive = false;
  /** The part of `waitedMs` that clients have caused, which excludes snapshots. */
  clientsWaitedMs = 0;
  /** The total time of the reads that have waited for the disk. */
  private waitedMs = 0;
  private readonly fd: number;
  private readonly pageBytes: number;
  private readonly memoryBytes: number;
  private reader: TreeReader | undefined;
  private piece: Buffer | undefined;
  /** The numbers of the pieces that have been read since a page was last found missing. */
  private readonly cachedPieces = new Set<number>();
  /** The size of the file when the last view was made. */
  private fileBytes = 0;
  private entriesLeft = SAMPLE_ENTRIES;
  /** The counters of the process, as they were last read. */
  private usage = process.resourceUsage();
  private overheadMs = 0;
  /** The time at which the reads of pieces so far will have been earned. */
  private earnedAtMs = 0;

  constructor(file: string, pageBytes: number, memoryBytes = Number.POSITIVE_INFINITY) {
    this.fd = openSync(file, 'r');
    this.pageBytes = pageBytes;
    this.memoryBytes = memoryBytes;
  }

  /** Call it while `commit` is the last one. */
  viewOf(commit: number, isSnapshot: boolean): CommitView {
    const header = Buffer.allocUnsafe(META_BYTES);
    try {
      this.fileBytes = fstatSync(this.fd).size;
      readSync(this.fd, header, 0, META_BYTES, (commit % 2) * this.pageBytes);
      return { tree: mainTreeOf(header), isSnapshot };
    } catch {
      return { tree: undefined, isSnapshot };
    }
  }

  /** Counts an entry that LMDB has read or changed, and becomes active if page faults are frequent. */
  count(valueBytes: number): void {
    this.entriesLeft -= 1 + valueBytes / BYTES_PER_ENTRY;
    if (this.entriesLeft > 0 || this.isActive) return;
    this.entriesLeft = SAMPLE_ENTRIES;
    const { majorPageFault } = this.usage;
    this.usage = process.resourceUsage();
    this.isActive = this.usage.majorPageFault - majorPageFault >= FAULTS_MIN;
  }

  /** A queue is read by one lookup for each message, so consecutive lookups mostly share their leaf. */
  beforeGet(view: CommitView, key: Uint8Array): void {
    if (covers(view.window, key) || covers(view.lookedUp, key)) return;
    this.readTree(view, (reader, tree) => {
      view.lookedUp = { start: Buffer.from(key), end: reader.readEntry(tree, key, END) };
    });
  }

  /** Call it before a change, and with the end of a reverse scan. Changes mostly come in key order, and share their leaves. */
  beforeLeaf(view: CommitView, key: Uint8Array): void {
    if (covers(view.changedLeaf, key)) return;
    this.readTree(view, (reader, tree) => {
      view.changedLeaf = { start: Buffer.from(key), end: reader.readLeaf(tree, key, END) };
    });
  }

  beforeScan(view: CommitView, start: Uint8Array, end: Uint8Array): void {
    const { window } = view;
    // A long scan goes on in many calls, each behind the last key of the previous one.
    if (!covers(window, start)) this.readWindow(view, Buffer.from(start), end, this.pageBytes);
    else if (
      window.last === undefined ? compareKeys(end, window.end) > 0 : compareKeys(start, window.last) > 0
    )
      this.readWindow(view, Buffer.from(start), end);
  }

  /** Call it when a scan goes on behind `key`. */
  afterEntry(view: CommitView, key: Uint8Array, end: Uint8Array): void {
    const { window } = view;
    if (!covers(window, key)) this.readWindow(view, successorOf(key), end, this.pageBytes);
    else if (window.last !== undefined && compareKeys(key, window.last) >= 0)
      this.readWindow(view, successorOf(key), end);
  }

  private readWindow(view: CommitView, start: Uint8Array, end: Uint8Array, bytes = view.windowBytes!): void {
    const { waitedMs } = this;
    this.readTree(view, (reader, tree) => {
      view.window = reader.readWindow(tree, start, Buffer.from(end), bytes);
    });
    const nextBytes = this.waitedMs - waitedMs < WINDOW_MS ? 2 * bytes : bytes / 2;
    view.windowBytes = Math.max(this.pageBytes, Math.min(READ_BYTES_MAX, nextBytes));
  }

  private readTree(
    { tree, isSnapshot }: CommitView,
    read: (reader: TreeReader, tree: TreeRoot) => void,
  ): void {
    if (tree === undefined) return;
    const [beganMs, waitedBeforeMs] = [performance.now(), this.waitedMs];
    try {
      read((this.reader ??= this.openReader()), tree);
    } catch {
      // LMDB's read of the same page reports the fault.
    }
    const waitedMs = this.waitedMs - waitedBeforeMs;
    if (!isSnapshot) this.clientsWaitedMs += waitedMs;
    const workedMs = Math.min(SEARCH_MS_MAX, performance.now() - beganMs - waitedMs);
    this.overheadMs = Math.max(0, this.overheadMs + workedMs - waitedMs);
    if (this.overheadMs < OVERHEAD_MS_MAX) return;
    this.isActive = false;
    this.overheadMs = 0;
    this.entriesLeft = SAMPLE_ENTRIES;
    this.usage = process.resourceUsage();
  }

  private openReader(): TreeReader {
    // The kernel would enlarge each read that follows cached pages, up to the device's read-ahead.
    adviseRandomReads(this.fd);
    return new TreeReader(this.readInto, this.pageBytes);
  }

  private readonly readInto = (target: Buffer, at: number): void => {
    if (this.fileBytes <= CACHED_SHARE_MAX * this.memoryBytes)
      for (let piece = Math.floor(at / READ_BYTES_MAX); piece * READ_BYTES_MAX < at + target.length; piece++)
        if (!this.cachedPieces.has(piece)) this.readPiece(piece);
    if (this.readFile(target, at)) this.cachedPieces.clear();
  };

  private readPiece(piece: number): void {
    const nowMs = performance.now();
    if (this.earnedAtMs > nowMs + REFILLS_AT_ONCE * REFILL_MS) return;
    this.cachedPieces.add(piece);
    if (!this.readFile((this.piece ??= Buffer.allocUnsafeSlow(READ_BYTES_MAX)), piece * READ_BYTES_MAX))
      return;
    this.earnedAtMs = Math.max(this.earnedAtMs, nowMs) + (REFILL_MS * READ_BYTES_MAX) / this.fileBytes;
    // The piece has spared up to 64 page faults, which pays for all searches so far.
    this.overheadMs = 0;
  }

  /** Returns true if the read has waited for the disk. */
  private readFile(target: Buffer, at: number): boolean {
    const beganMs = performance.now();
    if (readSync(this.fd, target, 0, target.length, at) === 0) throw new RangeError('a page is missing');
    if (performance.now() - beganMs < DISK_READ_MS_MIN) return false;
    const { fsRead } = this.usage;
    this.usage = process.resourceUsage();
    // The thread may merely have waited for a CPU.
    if (this.usage.fsRead === fsRead) return false;
    this.waitedMs += performance.now() - beganMs;
    return true;
  }

  close(): void {
    closeSync(this.fd);
  }
}

function covers<T extends Pick<Window, 'start' | 'end'>>(span: T | undefined, key: Uint8Array): span is T {
  return span !== undefined && compareKeys(key, span.start) >= 0 && compareKeys(key, span.end) < 0;
}

function successorOf(key: Uint8Array): Uint8Array {
  return Buffer.concat([key], key.length + 1);
}
