import { assert } from '../../../common/base/assert.js';
import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { Fifo } from '../../../common/base/fifo.js';
import { compactCopy } from '../../../common/base/word-copy.js';
import type { KvReader, KvWriter } from '../engine/engine.js';
import { copyOf, ordered53, RECORD_REST_AT, readOrdered53, recordKey } from '../keys.js';
import { type AppliedEntry, type Boundary, entriesIn } from '../kv.js';
import type { Configuration, ReplicaId } from '../raft/configuration.js';
import { decodeConfiguration } from '../raft/configuration-codec.js';
import { entryBytes } from '../raft/log.js';
import { ENTRY, type Entry, type HardState, type SnapshotMeta, type StoredLog } from '../raft/ready.js';
import {
  FIRST_DATA_AT,
  type LogState,
  readBatchHead,
  readEntry,
  readLogState,
  writeBatchHead,
  writeEntry,
  writeEntryHead,
  writeLogState,
} from './log-records.js';
import { RECORD } from './records.js';

/** Size limits of a range's log. */
export interface LogLimits {
  /** This many bytes of the newest entries are cached, so that up-to-date followers cause no engine reads. */
  readonly tailBytesMax: number;
  /** One record holds at most this many bytes, and at most `batchEntriesMax` entries. */
  readonly batchBytesMax: number;
  readonly batchEntriesMax: number;
  /** Whenever the log has grown by this many records, small neighbours begin to share a header in memory. */
  readonly headersMax: number;
}

export const LOG_LIMITS: LogLimits = {
  tailBytesMax: 256 * 1024, // @tiny 512 4096
  batchBytesMax: 64 * 1024, // @tiny 256 2048
  batchEntriesMax: 512, // @tiny 1 4
  headersMax: 32_768, // @tiny 4 64
};

/** An entry of this size is worth a buffer and a record of its own. */
export const LARGE_ENTRY_BYTES = 4096; // @tiny 64 256

/** The header of one record, or of several adjacent ones that are no larger together than one may be. */
interface StoredBatch {
  readonly first: number;
  count: number;
  readonly term: number;
  bytes: number;
  records: number;
  /** The total size of the earlier batches since the log was opened. */
  readonly offset: number;
}

/**
 * Stores a range's Raft log, hard state and applied index in an engine.
 *
 * Small entries that arrive together and share a term form one record, keyed by the first index. A turn's entries thus cost
 * one write and one checksum, and terms are looked up in the record headers, which stay in memory. Everything else is a
 * single record that `finish` writes once per turn. Writes update the in-memory state at once, so after a failed
 * transaction the log must be discarded and reopened.
 *
 * Compaction advances `snapshot` immediately, which hides the earlier entries, and `trim` deletes their records in
 * steps. Records below `snapshot.index` that a crash left behind are found when the log is next opened.
 */
export class RangeLog implements StoredLog {
  readonly rangeId: number;
  private readonly engine: KvReader;
  private readonly limits: LogLimits;
  private state: LogState;
  private dirty = false;
  private last: number;
  /** The headers of the stored records, starting at the first one that has not been deleted. */
  private batches: StoredBatch[] = [];
  /** The obsolete records that still have to be deleted. */
  private stale: StoredBatch[] = [];
  /** The offset of the next batch. */
  private endOffset = 0;
  /** The number of headers that were left by the last `joinHeaders`, as far as they still exist. */
  private joined = 0;
  private tail = new Fifo<Entry>();
  private tailBytes = 0;
  /** The configuration changes that come after the snapshot. */
  changes: { index: number; configuration: Configuration }[] = [];
  private bytes = 0;
  private readonly key = new ByteWriter(32);
  private readonly value = new ByteWriter(256);

  private constructor(rangeId: number, engine: KvReader, state: LogState, limits: LogLimits) {
    this.rangeId = rangeId;
    this.engine = engine;
    this.state = state;
    this.last = state.snapshot.index;
    this.limits = limits;
  }

  /** Opens a range's stored log, or returns undefined if the store has none. */
  static open(rangeId: number, engine: KvReader, limits: LogLimits = LOG_LIMITS): RangeLog | undefined {
    const state = RangeLog.storedState(rangeId, engine);
    if (state === undefined) return undefined;
    const log = new RangeLog(rangeId, engine, state, limits);
    log.readBatches();
    return log;
  }

  /** Reads no entries, unlike `open`. A log that is kept for an absent replica may have gigabytes of them. */
  static storedState(rangeId: number, engine: KvReader): LogState | undefined {
    const stored = engine.get(recordKey(new ByteWriter(16), RECORD.STATE, rangeId).view());
    return stored && readLogState(new ByteReader(copyOf(stored)));
  }

  /** Creates a log that starts after `state.snapshot`. The next `finish` stores it. */
  static create(
    rangeId: number,
    engine: KvReader,
    state: LogState,
    limits: LogLimits = LOG_LIMITS,
  ): RangeLog {
    const log = new RangeLog(rangeId, engine, state, limits);
    log.dirty = true;
    return log;
  }

  // -- StoredLog -----------------------------------------------------------------------------------------------

  get replica(): ReplicaId {
    return this.state.replica;
  }

  get hardState(): HardState {
    return this.state.hardState;
  }

  get snapshot(): SnapshotMeta {
    return this.state.snapshot;
  }

  get applied(): number {
    return this.state.applied;
  }

  get lastIndex(): number {
    return this.last;
  }

  term(index: number): number | undefined {
    if (index === this.snapshot.index) return this.snapshot.term;
    if (index < this.snapshot.index || index > this.last) return undefined;
    return this.batches[this.batchOf(index)]!.term;
  }

  entries(from: number, to: number, bytesMax: number): readonly Entry[] {
    assert(
      from > this.snapshot.index && from <= to && to <= this.last,
      'the requested entries are in the log',
    );
    const out: Entry[] = [];
    let left = bytesMax;
    let index = from;
    const tailStart = this.last - this.tail.length + 1;
    for (let batch = index < tailStart ? this.batchOf(index) : 0; index < tailStart && index <= to; batch++)
      for (const entry of this.readBatch(this.batches[batch]!)) {
        if (entry.index < index || entry.index > to) continue;
        left -= entryBytes(entry);
        if (left < 0 && out.length > 0) return out;
        out.push(entry);
        index++;
      }
    for (; index <= to; index++) {
      const entry = this.tail.at(index - tailStart)!;
      left -= entryBytes(entry);
      if (left < 0 && out.length > 0) return out;
      out.push(entry);
    }
    return out;
  }

  // -- For the replica -------------------------------------------------------------------------------------------

  /** Returns the configuration in force at `index`, which must be in [snapshot.index, lastIndex]. */
  configurationAt(index: number): Configuration {
    let { configuration } = this.snapshot;
    for (const change of this.changes) if (change.index <= index) ({ configuration } = change);
    return configuration;
  }

  /** The size in bytes of the stored entries after the snapshot. */
  get storedBytes(): number {
    return this.bytes;
  }

  /** The size of the stored entries, including the compacted ones that `trim` has not deleted yet. */
  get diskBytes(): number {
    return this.endOffset - (this.batches[0]?.offset ?? this.endOffset);
  }

  /** Returns the size of the entries after `index`, rounded up to whole batches. */
  bytesAfter(index: number): number {
    const next = Math.max(index, this.snapshot.index) + 1;
    return next > this.last ? 0 : this.endOffset - this.batches[this.batchOf(next)]!.offset;
  }

  /** True if `finish` has something to write. */
  get isDirty(): boolean {
    return this.dirty;
  }

  /** True if obsolete records are waiting for `trim`. */
  get hasTrimmable(): boolean {
    const first = this.batches[0];
    if (first !== undefined && first.first + first.count - 1 <= this.snapshot.index) return true;
    return this.stale.length > 0;
  }

  /** Returns the index to compact to, so that at most `bytesMax` bytes of entries remain. */
  indexLeaving(bytesMax: number): number {
    let left = bytesMax;
    let at = this.batches.length - 1;
    while (at >= 0 && (left -= this.batches[at]!.bytes) >= 0) at--;
    const batch = this.batches[at];
    return batch === undefined ? this.snapshot.index : batch.first + batch.count - 1;
  }

  /** The index of the last configuration change, or the snapshot's index if the log has none. */
  get lastChange(): number {
    return this.changes.at(-1)?.index ?? this.snapshot.index;
  }

  setHardState(hardState: HardState): void {
    this.state = { ...this.state, hardState };
    this.dirty = true;
  }

  setApplied(index: number): void {
    assert(index >= this.applied && index <= this.last, 'an applied entry is in the log');
    if (index === this.applied) return;
    this.state = { ...this.state, applied: index };
    this.dirty = true;
  }

  /** Appends entries, and replaces any stored entries from the first new index on. The entries' data is not copied. */
  append(writer: KvWriter, entries: readonly Entry[]): void {
    const first = entries[0];
    if (first === undefined) return;
    assert(first.index <= this.last + 1 && first.index > this.snapshot.index, 'a log has no gap');
    assert(first.index > this.applied, 'an applied entry is never replaced');
    if (first.index <= this.last) this.truncate(writer, first.index);
    const { batchEntriesMax, batchBytesMax } = this.limits;
    for (let at = 0; at < entries.length;) {
      const { term } = entries[at]!;
      const fits = (entry: Entry | undefined) =>
        entry?.term === term && entry.data.length < LARGE_ENTRY_BYTES;
      let end = at + 1;
      let bytes = entryBytes(entries[at]!);
      if (fits(entries[at]))
        while (
          fits(entries[end]) &&
          end - at < batchEntriesMax &&
          (bytes += entryBytes(entries[end]!)) <= batchBytesMax
        )
          end++;
      this.putBatch(writer, entries, at, end);
      at = end;
    }
    for (const entry of entries) this.remember(entry);
  }

  /**
   * Advances the log past entries without storing them. This is for a group of one replica, where entries are applied
   * in the transaction that would append them and no follower will ask for them.
   */
  skip(entries: readonly Entry[]): void {
    const last = entries.at(-1);
    if (last === undefined) return;
    assert(entries[0]!.index === this.last + 1, 'a log has no gap');
    let { configuration } = this.snapshot;
    for (const change of this.changes) ({ configuration } = change);
    for (const entry of entries)
      if (entry.kind === ENTRY.CONFIGURATION) configuration = configurationOf(entry.data);
    this.last = last.index;
    this.dropTail();
    this.changes = [];
    this.bytes = 0;
    this.state = {
      ...this.state,
      snapshot: { index: last.index, term: last.term, configuration },
      applied: last.index,
    };
    this.dirty = true;
  }

  /** Resets the log to a received snapshot and discards all entries. */
  restore(writer: KvWriter, meta: SnapshotMeta): void {
    assert(meta.index > this.applied, 'a received snapshot is ahead of the applied index');
    this.last = meta.index;
    this.dropTail();
    this.changes = [];
    this.bytes = 0;
    // Records above the snapshot's index are deleted now, or the next `open` would read them as valid entries.
    for (const batch of this.batches)
      if (batch.first + batch.count - 1 > meta.index) this.removeBatch(writer, batch);
      else this.stale.push(batch);
    this.batches = [];
    this.state = { ...this.state, snapshot: meta, applied: meta.index };
    this.dirty = true;
  }

  /** Discards the entries up to `index`, which must have been applied. */
  compact(index: number): void {
    assert(index <= this.applied, 'only applied entries are compacted');
    if (index <= this.snapshot.index) return;
    const term = this.term(index)!;
    const configuration = this.configurationAt(index);
    this.changes = this.changes.filter(change => change.index > index);
    for (const batch of this.batches) {
      if (batch.first + batch.count - 1 > index) break;
      this.bytes -= batch.bytes;
      batch.bytes = 0;
    }
    this.state = { ...this.state, snapshot: { index, term, configuration } };
    this.dirty = true;
  }

  /** Deletes about `recordsMax` records of compacted entries, and returns true if more remain. */
  trim(writer: KvWriter, recordsMax: number): boolean {
    let left = recordsMax;
    while (left > 0 && this.stale.length > 0) left -= this.removeBatch(writer, this.stale.pop()!);
    let gone = 0;
    while (left > 0 && gone < this.batches.length) {
      const batch = this.batches[gone]!;
      if (batch.first + batch.count - 1 > this.snapshot.index) break;
      left -= this.removeBatch(writer, batch);
      gone++;
    }
    if (gone > 0) this.batches.splice(0, gone);
    this.joined = Math.max(0, this.joined - gone);
    return this.hasTrimmable;
  }

  /** Writes the log's state record if it has changed. It is called at the end of a transaction. */
  finish(writer: KvWriter): void {
    if (!this.dirty) return;
    this.dirty = false;
    writeLogState(this.value.reset(), this.state);
    writer.put(recordKey(this.key, RECORD.STATE, this.rangeId).view(), this.value.view());
  }

  // -- Records -------------------------------------------------------------------------------------------------

  recordOf({ index, term }: Entry): AppliedEntry['record'] {
    if (index <= this.snapshot.index || index > this.last) return undefined;
    const batch = this.batches[this.batchOf(index)]!;
    if (batch.count > 1 || batch.term !== term) return undefined;
    return { key: copyOf(this.batchKey(index)), dataAt: FIRST_DATA_AT };
  }

  private batchKey(first: number): Uint8Array {
    return ordered53(recordKey(this.key, RECORD.LOG, this.rangeId), first).view();
  }

  /** Returns the position in `batches` of the batch that holds `index`. */
  private batchOf(index: number): number {
    let low = 0;
    let high = this.batches.length - 1;
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      if (this.batches[middle]!.first <= index) low = middle;
      else high = middle - 1;
    }
    const batch = this.batches[low];
    assert(
      batch !== undefined && index >= batch.first && index < batch.first + batch.count,
      'a stored batch holds the index',
    );
    return low;
  }

  private putBatch(writer: KvWriter, entries: readonly Entry[], start: number, end: number): void {
    const { value } = this;
    const { term, index: first } = entries[start]!;
    let hasConfiguration = false;
    let bytes = 0;
    for (let at = start; at < end; at++) {
      const entry = entries[at]!;
      assert(entry.index === first + at - start, 'entries follow each other');
      bytes += entryBytes(entry);
      if (entry.kind === ENTRY.CONFIGURATION) hasConfiguration = true;
    }
    writeBatchHead(value.reset(), { term, count: end - start, hasConfiguration });
    if (end === start + 1 && writer.putBehind !== undefined)
      writer.putBehind(
        this.batchKey(first),
        writeEntryHead(value, entries[start]!).view(),
        entries[start]!.data,
      );
    else {
      for (let at = start; at < end; at++) writeEntry(value, entries[at]!);
      writer.put(this.batchKey(first), value.view());
    }
    value.reset();
    this.addBatch({ first, count: end - start, term, bytes, records: 1, offset: this.endOffset });
  }

  private addBatch(batch: StoredBatch): void {
    this.batches.push(batch);
    this.bytes += batch.bytes;
    this.endOffset += batch.bytes;
    this.last = batch.first + batch.count - 1;
    if (this.batches.length >= this.joined + this.limits.headersMax) this.joinHeaders();
  }

  /** Joins the headers of small records, so that the memory of a long log is a thousandth of its size. */
  private joinHeaders(): void {
    const { batchBytesMax, batchEntriesMax } = this.limits;
    const batches: StoredBatch[] = [];
    for (const batch of this.batches) {
      const previous = batches.at(-1);
      if (
        previous?.term === batch.term &&
        previous.first > this.snapshot.index &&
        previous.bytes + batch.bytes <= batchBytesMax &&
        previous.count + batch.count <= batchEntriesMax
      ) {
        previous.count += batch.count;
        previous.bytes += batch.bytes;
        previous.records += batch.records;
      } else batches.push(batch);
    }
    this.batches = batches;
    this.joined = batches.length;
  }

  private spanOf({ first, count }: StoredBatch): Boundary {
    return { start: copyOf(this.batchKey(first)), end: copyOf(this.batchKey(first + count)) };
  }

  /** Deletes the records of a batch, and returns their number. */
  private removeBatch(writer: KvWriter, batch: StoredBatch): number {
    if (batch.records === 1) writer.remove(this.batchKey(batch.first));
    else for (const [key] of entriesIn(writer, this.spanOf(batch))) writer.remove(key);
    return batch.records;
  }

  private truncate(writer: KvWriter, from: number): void {
    const kept: Entry[] = [];
    for (let batch = this.batches.at(-1); batch !== undefined; batch = this.batches.at(-1)) {
      if (batch.first + batch.count <= from) break;
      if (batch.first < from)
        for (const entry of this.readBatch(batch)) if (entry.index < from) kept.push(entry);
      this.batches.pop();
      this.bytes -= batch.bytes;
      this.endOffset = batch.offset;
      this.removeBatch(writer, batch);
    }
    this.last = from - 1;
    if (kept.length > 0) this.putBatch(writer, kept, 0, kept.length);
    this.changes = this.changes.filter(({ index }) => index < from);
    this.dropTail();
  }

  private readBatch(batch: StoredBatch): Entry[] {
    const out: Entry[] = [];
    const read = (stored: Uint8Array | undefined): boolean => {
      assert(stored !== undefined, 'an appended batch is stored');
      const reader = new ByteReader(copyOf(stored));
      const { term, count } = readBatchHead(reader);
      for (let at = 0; at < count; at++) out.push(readEntry(reader, term, batch.first + out.length));
      return true;
    };
    if (batch.records === 1) read(this.engine.get(this.batchKey(batch.first)));
    else {
      const { start, end } = this.spanOf(batch);
      this.engine.scan(start, end, (_, stored) => read(stored));
    }
    assert(out.length === batch.count, 'the records of a batch hold all its entries');
    return out;
  }

  /** Scans the stored records when the log is opened, and loads their headers and configuration changes. */
  private readBatches(): void {
    const changing: StoredBatch[] = [];
    const start = recordKey(new ByteWriter(16), RECORD.LOG, this.rangeId).view();
    const end = recordKey(new ByteWriter(16), RECORD.LOG, this.rangeId + 1).view();
    this.engine.scan(start, end, (key, value) => {
      const first = readOrdered53(key, RECORD_REST_AT);
      const { term, count, hasConfiguration } = readBatchHead(new ByteReader(value));
      const batch = { first, count, term, bytes: value.length, records: 1, offset: this.endOffset };
      const last = first + count - 1;
      if (last <= this.snapshot.index) this.stale.push(batch);
      else {
        assert(first <= this.last + 1, 'a stored log has no gap');
        if (hasConfiguration) changing.push({ ...batch });
        this.addBatch(batch);
      }
      return true;
    });
    for (const batch of changing)
      for (const entry of this.readBatch(batch))
        if (entry.kind === ENTRY.CONFIGURATION && entry.index > this.snapshot.index)
          this.changes.push({ index: entry.index, configuration: configurationOf(entry.data) });
  }

  // -- Memory --------------------------------------------------------------------------------------------------

  private remember(entry: Entry): void {
    if (entry.kind === ENTRY.CONFIGURATION)
      this.changes.push({ index: entry.index, configuration: configurationOf(entry.data) });
    this.tail.push(
      entry.data.length < LARGE_ENTRY_BYTES ? { ...entry, data: compactCopy(entry.data) } : entry,
    );
    this.tailBytes += entryBytes(entry);
    while (this.tailBytes > this.limits.tailBytesMax) this.tailBytes -= entryBytes(this.tail.shift()!);
  }

  listBuffers(used: Set<ArrayBufferLike>): void {
    for (let at = 0; at < this.tail.length; at++) used.add(this.tail.at(at)!.data.buffer);
  }

  private dropTail(): void {
    this.tail = new Fifo();
    this.tailBytes = 0;
  }
}

function configurationOf(data: Uint8Array): Configuration {
  const configuration = decodeConfiguration(data);
  assert(configuration !== undefined, 'an entry that changes the configuration holds one');
  return configuration;
}
