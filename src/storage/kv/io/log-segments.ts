import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { ShoalError } from '../../../common/base/errors.js';
import type { KvReader, KvWriter } from '../engine/engine.js';
import { decodePointer, encodePointer } from '../engine/redo-record.js';
import { copyOf, recordSpan } from '../keys.js';
import type { Boundary } from '../kv.js';
import { RECORD } from '../replicated/records.js';
import type { DiskTimer } from './direct-writer.js';
import type { Extent } from './format.js';
import { isPresent } from './optional-files.js';
import { logFileOf, RedoLog } from './redo-log.js';

/** The keys of the queue journal, of its kept entries and of the Raft logs, which are adjacent. Their values are appended and soon deleted. */
export const SHORT_LIVED: Boundary = {
  start: recordSpan(RECORD.JOURNAL).start,
  end: recordSpan(RECORD.LOG).end,
};

/** A disk that needs this long for a new file would cause elections. It gets each further file in advance, in so many pieces. */
const SLOW_CREATION_MS = 750;
const PIECES = 16;

/** After more reads of values than this during one segment, so many further segments are written to the page cache. */
const READS_MAX = 8; // @tiny 1 64
const CACHED_SEGMENTS = 24; // @tiny 1 2

interface Segment {
  readonly log: RedoLog;
  /** Includes each key that points into the file. Most of them have been deleted or replaced since. */
  readonly keys: Uint8Array[];
}

/**
 * The files of a busy store's redo log, which take records in turn. A large short-lived value is written once, to the
 * newest segment, and its key holds only a pointer (engine/redo-record.ts). The value is usually deleted before its segment
 * is needed again, so it never reaches the data file.
 *
 * Most values are never read, so the segments bypass the page cache (direct-writer.ts). They use it while values are being read,
 * for example for a replica that lags, because each read would otherwise wait for the disk.
 *
 * Invariants, which logged-file.ts keeps
 * - A segment is flushed before a commit, because the commit may hold pointers into it.
 * - A segment is overwritten or deleted only after a commit in which no key points into it, and no replay reads it.
 * - The format record names a segment for as long as any key holds a pointer.
 *
 * The readers and writers that the methods take show pointers as they are stored.
 */
export class LogSegments {
  private readonly id: Uint8Array;
  private readonly folder: string;
  /** The segments by their numbers, the oldest first. */
  private readonly segments = new Map<number, Segment>();
  /** The file that `create` returns next. No replay reads it, and a start deletes it. */
  private spare: RedoLog | undefined;
  private isDiskSlow = false;
  private readonly directTimer: DiskTimer | undefined;
  /** The reads of values since the newest segment was added. */
  private reads = 0;
  /** The number of further segments that use the page cache. */
  private cachedSegments = 0;

  /** Without `directTimer`, which counts the time of direct writes, all writes use the page cache. */
  constructor(folder: string, id: Uint8Array, directTimer?: DiskTimer) {
    this.directTimer = directTimer;
    this.folder = folder;
    this.id = id;
  }

  /** The open files, the oldest first. */
  get logs(): RedoLog[] {
    return Array.from(this.segments.values(), ({ log }) => log);
  }

  get isBroken(): boolean {
    for (const { log } of this.segments.values()) if (log.isBroken) return true;
    return false;
  }

  /** Creates a file with an unused number, or returns undefined if the system refuses. */
  create(bytes: number): RedoLog | undefined {
    const beganMs = performance.now();
    const log = (this.spare ?? this.begin())?.fill(bytes);
    this.spare = undefined;
    this.isDiskSlow ||= performance.now() - beganMs >= SLOW_CREATION_MS;
    return log;
  }

  /** Writes pieces of the next file for a moment. Returns false if the disk is too slow to complete it now. */
  completeSpare(bytes: number): boolean {
    const untilMs = performance.now() + SLOW_CREATION_MS / 2;
    for (;;) {
      this.fillSpare(bytes);
      if (this.spare?.takesRecords !== false) return true;
      this.isDiskSlow ||= performance.now() >= untilMs;
      if (this.isDiskSlow) return false;
    }
  }

  /** True if `fillSpare` has work. */
  get wantsSpare(): boolean {
    return this.isDiskSlow && this.spare?.takesRecords !== true;
  }

  /** Writes a piece of the next file, which has the size `bytes`. */
  fillSpare(bytes: number): void {
    this.spare = (this.spare ?? this.begin())?.fill(bytes, bytes / PIECES);
    // After a refusal, only `create` tries again.
    if (this.spare === undefined) this.isDiskSlow = false;
  }

  private begin(): RedoLog | undefined {
    let segment = 1;
    while (this.segments.has(segment)) segment++;
    const log = RedoLog.begin(this.folder, this.id, segment);
    // The creation of a file is timed as a whole.
    if (this.bypassesCache) log?.bypassCache(wait => wait());
    return log;
  }

  /** Lets `next` take the records in place of `previous`, which has been flushed. No key may point into it yet. */
  continueIn(next: RedoLog, previous: RedoLog): this {
    previous.useCache();
    if (this.reads > READS_MAX) this.cachedSegments = CACHED_SEGMENTS;
    else if (this.cachedSegments > 0) this.cachedSegments--;
    this.reads = 0;
    if (this.bypassesCache) next.bypassCache(this.directTimer!);
    else next.useCache();
    return this.add(next);
  }

  private get bypassesCache(): boolean {
    return this.directTimer !== undefined && this.cachedSegments === 0;
  }

  /** Makes a file the newest segment. No key may point into it yet. */
  add(log: RedoLog): this {
    this.segments.delete(log.segment);
    this.segments.set(log.segment, { log, keys: [] });
    return this;
  }

  /** Opens the files that a replay reads or a key points into. Throws SHOAL_STORAGE_CORRUPT if one is missing. */
  recover(closed: readonly Extent[], newest: RedoLog, reader: KvReader): void {
    this.add(newest);
    for (const { segment } of closed) this.open(segment);
    reader.scan(SHORT_LIVED.start, SHORT_LIVED.end, (key, stored) => {
      const pointer = decodePointer(this.id, stored);
      if (pointer !== undefined) this.open(pointer.segment).keys.push(copyOf(key));
      return true;
    });
  }

  private open(segment: number): Segment {
    if (!this.segments.has(segment)) {
      const path = join(this.folder, logFileOf(segment));
      if (!isPresent(path)) throw new ShoalError('SHOAL_STORAGE_CORRUPT', `${path}: it is missing`);
      this.add(RedoLog.openToRead(this.folder, this.id, segment));
    }
    return this.segments.get(segment)!;
  }

  /** Appends a value behind its prefix to a segment, and returns the pointer to store, or undefined if there is no space. */
  append(log: RedoLog, key: Uint8Array, prefix: Uint8Array, value: Uint8Array): Uint8Array | undefined {
    const pointer = log.appendValue(prefix, value);
    if (pointer === undefined) return undefined;
    this.open(log.segment).keys.push(copyOf(key));
    return encodePointer(this.id, pointer);
  }

  /** Notes that `key` holds `stored` too, and returns its segment. It refuses all but pointers into the two newest. */
  link(key: Uint8Array, stored: Uint8Array): number | undefined {
    const segment = decodePointer(this.id, stored)?.segment;
    if (segment === undefined || !this.logs.slice(-2).some(log => log.segment === segment)) return undefined;
    this.open(segment).keys.push(copyOf(key));
    return segment;
  }

  /** Returns the value that a pointer names, and any other value unchanged. */
  resolve(stored: Uint8Array): Uint8Array {
    const pointer = decodePointer(this.id, stored);
    if (pointer === undefined) return stored;
    this.reads++;
    return this.open(pointer.segment).log.readValue(pointer);
  }

  /** Returns the keys that still point into a segment. */
  keysIn({ segment }: RedoLog, reader: KvReader): Uint8Array[] {
    return (this.segments.get(segment)?.keys ?? []).filter(key => {
      const stored = reader.get(key);
      return stored !== undefined && decodePointer(this.id, stored)?.segment === segment;
    });
  }

  /** Returns the open files in the order of the number of keys that point into them. */
  emptiestFirst(reader: KvReader): RedoLog[] {
    const counts = new Map(this.logs.map(log => [log, this.keysIn(log, reader).length]));
    return this.logs.sort((one, other) => counts.get(one)! - counts.get(other)!);
  }

  /** Replaces each pointer into a segment that `reader` shows with its value. */
  copyValues(log: RedoLog, reader: KvReader, writer: KvWriter): void {
    for (const key of this.keysIn(log, reader)) writer.put(key, this.resolve(reader.get(key)!));
  }

  delete(log: RedoLog): void {
    this.segments.delete(log.segment);
    log.delete();
  }

  close(): void {
    for (const log of this.logs) log.close();
    this.segments.clear();
    this.spare?.delete();
    this.spare = undefined;
  }
}
