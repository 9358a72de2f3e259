import { AssertionError, assert } from '../../../common/base/assert.js';
import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { ShoalError } from '../../../common/base/errors.js';
import { KEY_BYTES_MAX, type KvReader, type KvWriter } from '../engine/engine.js';
import { copyOf, ordered53, recordKey } from '../keys.js';
import { contains, overlap, type SharedValues, type StoreParts } from '../kv.js';
import type { SnapshotMeta } from '../raft/ready.js';
import { type Descriptor, descriptorError, readDescriptor, writeDescriptor } from './descriptor.js';
import { readRangeVersion, readSnapshotMeta, readVersion, writeSnapshotMeta } from './log-records.js';
import { RECORD, RECORDS_VERSION } from './records.js';
import { clearSpans, removeSome, type Span, stateSpans } from './spans.js';
import type { Turn } from './turn.js';

/** The header of a snapshot, which precedes the records in its first chunk. */
export interface SnapshotHead {
  readonly meta: SnapshotMeta;
  readonly descriptor: Descriptor;
}

function readSnapshotHead(reader: ByteReader): SnapshotHead {
  readRangeVersion(reader);
  return { meta: readSnapshotMeta(reader), descriptor: readDescriptor(reader) };
}

/** Parses the header of a received snapshot. It returns undefined if the header is invalid or from a newer release. */
function parseRemoteHead(reader: ByteReader): SnapshotHead | undefined {
  try {
    const head = readSnapshotHead(reader);
    return descriptorError(head.descriptor) === undefined ? head : undefined;
  } catch (error) {
    // The checksum proves that the chunk arrived intact, but not that the sender encoded it correctly.
    if (error instanceof AssertionError || error instanceof ShoalError) return undefined;
    throw error;
  }
}

/** Checks that the rest of the chunk consists only of well-formed records whose keys lie within `spans`. */
function holdsRecords(reader: ByteReader, spans: readonly Span[]): boolean {
  while (reader.remaining > 0) {
    for (let part = 0; part < 2; part++) {
      if (reader.remaining < 4) return false;
      const length = reader.u32();
      if (length > reader.remaining) return false;
      const bytes = reader.raw(length);
      if (part === 0 && (length === 0 || length > KEY_BYTES_MAX || !isWithin(bytes, spans))) return false;
    }
  }
  return true;
}

function isWithin(key: Uint8Array, spans: readonly Span[]): boolean {
  // Nearly all keys lie in the last span.
  for (let at = spans.length - 1; at >= 0; at--) if (contains(spans[at]!, key)) return true;
  return false;
}

const PHASE = { RECEIVING: 0, CLEARING: 1, PLACING: 2 } as const;
type Phase = (typeof PHASE)[keyof typeof PHASE];

/** These limits bound one turn's work on a snapshot. */
const CLEAR_KEYS_MAX = 1000; // @tiny 2 16
const PLACE_CHUNKS_MIN = 4; // @tiny 1 2
const PLACE_CHUNKS_MAX = 16;
const STAGE_CHUNKS_MAX = 16; // @tiny 1 2
/** Records of this mean size cost less than their commit does, so a turn places the most chunks of them. */
const LARGE_RECORD_BYTES = 512;
/** A chunk waits in memory for a lost or late one if it is at most this many ahead. A later one is dropped. */
const EARLY_CHUNKS_MAX = 32;
/** A sender that has been silent for this many ticks has given up. That is a minute by default. */
const SILENT_TICKS_MAX = 600;
/** No sender uses this id. It marks staged chunks that only wait for their deletion. */
const NO_TRANSFER = 0;

/** In each turn, a copy advances by at least this many times the bytes that the range's traffic has added. */
export const COPY_SHARE = 2;

/**
 * Receives a snapshot from another replica, chunk by chunk, and installs it.
 *
 *   RECEIVING   Chunks are written unchanged to a staging area, while the replica keeps using its old state. After
 *               a crash the sender resumes behind the last durable chunk. If another sender starts over, the
 *               staging area is cleared.
 *   CLEARING    All chunks are durable and Raft has accepted the snapshot, which from this transaction on replaces
 *               the replica's state and log. The old state, and any other key in the new boundary, is deleted in steps.
 *   PLACING     The staged records are moved to their real keys, a few chunks at a time, and the store's cache
 *               reads them.
 *
 * A crash therefore leaves either the old state or everything needed to build the new one, and the steps resume from
 * the persisted progress. During the last two phases the replica votes and appends entries, because its log and hard
 * state are intact, but it applies nothing and serves no reads. Every byte is written twice. In return, the old state
 * stays usable until the new one is complete, unless the copy needs its space (copy-room.ts).
 */
export class Install {
  readonly rangeId: number;
  /** The id that the sender chose for this transfer. */
  readonly transfer: number;
  /** The number of chunks that are durable, or will be at the end of this turn. */
  received = 0;
  /** The size of those chunks. After a restart it is an estimate. */
  receivedBytes = 0;
  /** The size of the range when the copy began, or 0 while that is unknown. */
  expectedBytes = 0;
  /** The disk space of the state that the copy replaces, or 0 while that is unknown. */
  outdatedBytes = 0;
  /** The ticks since the sender was last heard. */
  silentTicks = 0;
  /** The total number of chunks, or 0 until the last one has arrived. */
  total = 0;
  head: SnapshotHead | undefined;
  /** True once the snapshot's boundary is reserved, so that no other range can be installed there. */
  isAdmitted = false;
  /** True if Raft declined the snapshot, because the replica's log already has what it needs. */
  isUnwanted = false;
  /** True if the sender is due a progress report once the turn is durable. */
  mustRespond = false;
  private phase: Phase = PHASE.RECEIVING;
  private placed = 0;
  private clear: Span[] = [];
  private incoming: Uint8Array[] = [];
  private readonly key = new ByteWriter(32);
  private readonly early = new Map<number, { readonly isLast: boolean; readonly bytes: Uint8Array }>();
  /** The size of an earlier transfer's chunks, which those of this one overwrite. */
  private readonly inheritedBytes: number;
  /** Holds the chunks that one `step` places. Their records are valid until the next step, in a later transaction. */
  private readonly placing = new ByteWriter(0);

  constructor(rangeId: number, transfer: number, inheritedBytes = 0) {
    this.rangeId = rangeId;
    this.transfer = transfer;
    this.inheritedBytes = inheritedBytes;
    this.isUnwanted = transfer === NO_TRANSFER;
  }

  /** Returns an installation that only deletes the staged chunks of a range. */
  static abandoned(rangeId: number): Install {
    return new Install(rangeId, NO_TRANSFER);
  }

  /** Loads the installation that was in progress when the store stopped, if there was one. */
  static open(rangeId: number, reader: KvReader): Install | undefined {
    const stored = reader.get(recordKey(new ByteWriter(16), RECORD.RECEIVED, rangeId).view());
    if (stored === undefined) return undefined;
    const record = new ByteReader(copyOf(stored));
    readVersion(record);
    const install = new Install(rangeId, record.u53());
    install.phase = record.u8() as Phase;
    install.received = record.u32();
    install.total = record.u32();
    install.placed = record.u32();
    for (let left = record.u16(); left > 0; left--)
      install.clear.push({ start: copyOf(record.blob()), end: copyOf(record.blob()) });
    install.head = record.remaining > 0 ? readSnapshotHead(record) : undefined;
    install.isAdmitted = install.isCommitted;
    install.receivedBytes = install.received * (reader.get(install.chunkKey(install.placed))?.length ?? 0);
    return install;
  }

  get isAbandoned(): boolean {
    return this.transfer === NO_TRANSFER;
  }

  /** True while a sender works on this copy. */
  get isActive(): boolean {
    return !this.isUnwanted && !this.isCommitted && this.silentTicks < SILENT_TICKS_MAX;
  }

  /** The number of chunks that have been written. */
  get staged(): number {
    return this.received - this.incoming.length;
  }

  get stagedBytes(): number {
    return Math.max(this.inheritedBytes, this.receivedBytes);
  }

  get placedBytes(): number {
    return this.placed === 0 ? 0 : Math.floor((this.receivedBytes * this.placed) / this.total);
  }

  /** True once the snapshot has replaced the replica's previous state. */
  get isCommitted(): boolean {
    return this.phase !== PHASE.RECEIVING;
  }

  /** True if all chunks have arrived and have been written. */
  get isComplete(): boolean {
    return this.total > 0 && this.received === this.total && this.incoming.length === 0;
  }

  /** True if a turn can make progress without waiting for another chunk. */
  get hasWork(): boolean {
    return this.incoming.length > 0 || this.isCommitted || this.isUnwanted;
  }

  /** Takes a chunk, whose bytes must not change afterwards. It returns false if a chunk is malformed. */
  take(number: number, isLast: boolean, bytes: Uint8Array): boolean {
    const { early } = this;
    this.mustRespond = true;
    if (this.total > 0 || number < this.received || number > this.received + EARLY_CHUNKS_MAX) return true;
    early.set(number, { isLast, bytes });
    for (let next = early.get(this.received); next && this.total === 0; next = early.get(this.received)) {
      early.delete(this.received);
      if (!this.accept(next.isLast, next.bytes)) return false;
    }
    return true;
  }

  private accept(isLast: boolean, bytes: Uint8Array): boolean {
    const reader = new ByteReader(bytes);
    const head = this.received === 0 ? parseRemoteHead(reader) : this.head;
    if (head === undefined || !holdsRecords(reader, stateSpans(head.descriptor))) return false;
    this.head = head;
    this.incoming.push(bytes);
    this.received++;
    this.receivedBytes += bytes.length;
    if (isLast) this.total = this.received;
    return true;
  }

  /** Writes the newly received chunks to the staging area. */
  stage(writer: KvWriter): void {
    if (this.incoming.length === 0) return;
    const first = this.staged;
    for (let at = 0; at < this.incoming.length; at++)
      writer.put(this.chunkKey(first + at), this.incoming[at]!);
    this.incoming = [];
    this.mustRespond = true;
    this.save(writer);
  }

  /**
   * Starts the installation once Raft has accepted the snapshot. The `replaced` spans are cleared first, together with
   * the snapshot's own spans.
   */
  commit(turn: Turn, replaced: readonly Span[]): void {
    assert(
      this.isComplete && this.isAdmitted && !this.isCommitted,
      'a snapshot is committed once, when it is complete',
    );
    this.phase = PHASE.CLEARING;
    this.clear = [...replaced, ...stateSpans(this.head!.descriptor)];
    this.save(turn.writer);
  }

  /**
   * Performs one step of the installation, and returns true when the snapshot is fully installed. `appendedBytes` is
   * the size of the entries that this turn adds to the log.
   */
  step(turn: Turn, { cache, shared }: StoreParts, appendedBytes: number): boolean {
    const { writer } = turn;
    if (this.phase === PHASE.CLEARING) {
      const left = clearSpans(writer, this.clear, CLEAR_KEYS_MAX, { cache, shared });
      if (this.clear.length === 0) this.phase = PHASE.PLACING;
      this.save(writer);
      if (left === 0) return false;
    }
    this.placing.reset();
    for (let at = 0, records = 0; at < PLACE_CHUNKS_MAX && this.placed < this.total; at++) {
      const bytes = this.placing.length;
      const hasShare = at >= PLACE_CHUNKS_MIN && bytes >= COPY_SHARE * appendedBytes;
      if (hasShare && bytes < records * LARGE_RECORD_BYTES) break;
      records += this.place(writer, shared);
    }
    if (this.placed < this.total || cache?.load(this.head!.descriptor.boundary, writer) === false) {
      this.save(writer);
      return false;
    }
    // The staging area may still hold chunks of an earlier, abandoned snapshot.
    if (!this.dropStage(writer)) return false;
    writer.remove(this.receivedKey());
    return true;
  }

  /** Places the next chunk, and returns the number of its records. */
  private place(writer: KvWriter, shared: SharedValues | undefined): number {
    const key = this.chunkKey(this.placed);
    const stored = writer.get(key);
    assert(stored !== undefined, 'a received chunk is in the staging area');
    const start = this.placing.length;
    const reader = new ByteReader(this.placing.raw(stored).view(), start);
    if (this.placed === 0) readSnapshotHead(reader);
    const spans = stateSpans(this.head!.descriptor);
    let records = 0;
    for (; reader.remaining > 0; records++) {
      const at = reader.blob();
      assert(isWithin(at, spans), 'a snapshot holds only keys of its range');
      if (shared === undefined) writer.put(at, reader.blob());
      else shared.place(at, reader.blob(), writer);
    }
    writer.remove(this.chunkKey(this.placed++));
    return records;
  }

  /** Deletes some chunks of an unwanted snapshot, and returns true when none are left. */
  discard(writer: KvWriter): boolean {
    assert(!this.isCommitted, 'an accepted snapshot is never discarded');
    this.incoming = [];
    const isDone = this.dropStage(writer);
    // After a crash, no sender may resume behind chunks that are gone.
    if (isDone) writer.remove(this.receivedKey());
    else Install.abandoned(this.rangeId).save(writer);
    return isDone;
  }

  private dropStage(writer: KvWriter): boolean {
    const start = recordKey(new ByteWriter(16), RECORD.STAGE, this.rangeId).view();
    const end = recordKey(new ByteWriter(16), RECORD.STAGE, this.rangeId + 1).view();
    return removeSome(writer, { start, end }, STAGE_CHUNKS_MAX) < STAGE_CHUNKS_MAX;
  }

  /** The spans that may hold keys of the snapshot or of the state that it replaces. */
  get toClear(): readonly Span[] {
    return this.isCommitted ? [...this.clear, ...stateSpans(this.head!.descriptor)] : [];
  }

  /** Returns whether the snapshot has reserved keys in `span`, or still has to delete keys there. */
  occupies(span: Span): boolean {
    const isIn = this.isAdmitted && overlap(this.head!.descriptor.boundary, span);
    return isIn || this.clear.some(cleared => overlap(cleared, span));
  }

  private save(writer: KvWriter): void {
    const value = new ByteWriter(256).u8(RECORDS_VERSION).u53(this.transfer).u8(this.phase);
    value.u32(this.received).u32(this.total).u32(this.placed).u16(this.clear.length);
    for (const { start, end } of this.clear) value.blob(start).blob(end);
    if (this.head !== undefined) writeSnapshotHead(value, this.head);
    writer.put(this.receivedKey(), value.view());
  }

  private receivedKey(): Uint8Array {
    return recordKey(this.key, RECORD.RECEIVED, this.rangeId).view();
  }

  private chunkKey(number: number): Uint8Array {
    return ordered53(recordKey(this.key, RECORD.STAGE, this.rangeId), number).view();
  }
}

export function writeSnapshotHead(writer: ByteWriter, { meta, descriptor }: SnapshotHead): void {
  writer.u8(descriptor.version);
  writeSnapshotMeta(writer, meta);
  writeDescriptor(writer, descriptor);
}
