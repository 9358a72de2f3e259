import { ByteWriter } from '../../../common/base/bytes.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { copyOf, RECORD_RANGE_AT, readOrdered53, recordKey, recordSpan } from '../../kv/keys.js';
import type { AppliedEntry } from '../../kv/kv.js';
import { LARGE_ENTRY_BYTES } from '../../kv/replicated/log.js';
import { RECORD } from '../../kv/replicated/records.js';
import type { Tail } from './tail.js';

export const KEPT_ENTRIES = recordSpan(RECORD.KEPT_ENTRY);

/** A copy continues under another key at this size, so that it is built and written within the CPU's cache. */
const COPY_BYTES_MAX = 192 * 1024; // @tiny 64 1024
/** A sweep waits for at least this many bytes of new entries. */
const SWEEP_BYTES_MIN = 1024 * 1024; // @tiny 1 2048

/**
 * The large Raft entries in which the journal's messages lie. Each has a numbered key, which shares the value of the log's record
 * if the engine can, so that a message is written once, and Raft still trims its log as it likes. Otherwise, as in a range with one
 * replica, the key holds a copy of those messages.
 *
 * Only a replay reads them. They are deleted, the oldest first, once all messages from their time have left the tails.
 */
export class KeptEntries {
  bytes = 0;
  /** The number of the newest. */
  newest = 0;
  /** The size of each by its number, the oldest first. */
  private readonly sizes = new Map<number, number>();
  private unsweptBytes = 0;
  /** The number that followed `newest` at the last sweep. */
  private sweptAt = 0;
  private applied: AppliedEntry | undefined;
  /** Says how the newest holds the applied entry, if it does. */
  private form: 'link' | 'copy' | undefined;
  private readonly copy = new ByteWriter(64 * 1024);
  /** Holds the values during a replay. */
  private readonly loaded = new Map<number, Uint8Array>();
  private readonly key = new ByteWriter(16);

  /** Names the large entry that is being applied, or ends it. */
  applying(entry: AppliedEntry | undefined): void {
    this.endCopy();
    this.applied = entry;
    this.form = undefined;
  }

  isApplying(bytes: Uint8Array): boolean {
    return bytes === this.applied?.data;
  }

  /** Keeps [start, end) of the applied entry, and returns the offset of those bytes in the newest. */
  keep(start: number, end: number): number {
    const { data, record, writer } = this.applied!;
    if (this.copy.length > COPY_BYTES_MAX) this.endCopy();
    if (this.form === undefined) {
      const key = this.keyOf(++this.newest);
      this.form = record !== undefined && writer.link?.(key, record.key) ? 'link' : 'copy';
      if (this.form === 'link') this.count(this.newest, data.length);
    }
    return this.form === 'link'
      ? record!.dataAt + start
      : this.copy.raw(data, start, end).length - (end - start);
  }

  private endCopy(): void {
    if (this.form !== 'copy') return;
    this.applied!.writer.put(this.keyOf(this.newest), this.copy.view());
    this.count(this.newest, this.copy.length);
    this.copy.reset();
    this.form = undefined;
  }

  /** The least size bounds the number of keys. */
  private count(number: number, length: number): void {
    const bytes = Math.max(length, LARGE_ENTRY_BYTES);
    this.sizes.set(number, bytes);
    this.bytes += bytes;
    this.unsweptBytes += bytes;
  }

  private keyOf(number: number): Uint8Array {
    return recordKey(this.key, RECORD.KEPT_ENTRY, number).view();
  }

  /** Returns true if a sweep is worth its cost, which grows with the size of the tails. */
  isSweepDue(tailsBytes: number): boolean {
    return this.unsweptBytes >= SWEEP_BYTES_MIN + tailsBytes / 4;
  }

  /** Deletes the entries that are older than all messages of the tails. The lines that have removed the others must be written. */
  sweep(tails: Iterable<Tail>, writer: KvWriter): void {
    if (this.sizes.size === 0) return;
    const next = this.newest + 1;
    let needed = next;
    for (const tail of tails) needed = Math.min(needed, tail.oldestKept(this.sweptAt, next));
    this.sweptAt = next;
    this.unsweptBytes = 0;
    for (const [number, bytes] of this.sizes) {
      if (number >= needed) break;
      writer.remove(this.keyOf(number));
      this.sizes.delete(number);
      this.bytes -= bytes;
    }
  }

  /** Forgets everything, and reads the stored entries for the replay that `run` does. */
  replay(reader: KvReader, run: () => void): void {
    this.applied = this.form = undefined;
    this.copy.reset();
    this.sizes.clear();
    this.bytes = this.sweptAt = 0;
    reader.scan(KEPT_ENTRIES.start, KEPT_ENTRIES.end, (key, value) => {
      this.newest = readOrdered53(key, RECORD_RANGE_AT);
      this.loaded.set(this.newest, copyOf(value));
      this.count(this.newest, value.length);
      return true;
    });
    run();
    this.loaded.clear();
  }

  /** Returns an entry during a replay, unless it has been deleted. No later entry gets a number that a line names. */
  replayed(number: number): Uint8Array | undefined {
    this.newest = Math.max(this.newest, number);
    return this.loaded.get(number);
  }
}
