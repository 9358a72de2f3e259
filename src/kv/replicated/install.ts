import { AssertionError, assert } from '../../base/assert.js';
import { ByteReader, ByteWriter } from '../../base/bytes.js';
import { ShoalError } from '../../base/errors.js';
import { KEY_BYTES_MAX, type KvReader, type KvWriter } from '../engine/engine.js';
import { copyOf, ordered53, recordKey } from '../keys.js';
import { overlap, type SharedValues, type StoreParts } from '../kv.js';
import type { SnapshotMeta } from '../raft/ready.js';
import { type Descriptor, descriptorError, readDescriptor, writeDescriptor } from './descriptor.js';
import { readRangeVersion, readSnapshotMeta, readVersion, writeSnapshotMeta } from './log-records.js';
import { RECORD, RECORDS_VERSION } from './records.js';
import { removeSome, type Span, stateSpans } from './spans.js';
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
  return spans.some(({ start, end }) => Buffer.compare(start, key) <= 0 && Buffer.compare(key, end) < 0);
}

const PHASE = { RECEIVING: 0, CLEARING: 1, PLACING: 2 } as const;
type Phase = (typeof PHASE)[keyof typeof PHASE];

/** These limits bound one turn's work on a snapshot to about a quarter of a megabyte. */
const CLEAR_KEYS_MAX = 1000; // @tiny 2 16
const PLACE_CHUNKS_MAX = 1;
const STAGE_CHUNKS_MAX = 16; // @tiny 1 2

/**
 * Receives a snapshot from another replica, chunk by chunk, and installs it.
 *
 *   RECEIVING   Chunks are written unchanged to a staging area, while the replica keeps using its old state. After
 *               a crash the sender resumes behind the last durable chunk. If another sender starts over, the
 *               staging area is cleared.
 *   CLEARING    All chunks are durable and Raft has accepted the snapshot, which from this transaction on replaces
 *               the replica's state and log. The old state, and any other key in the new boundary, is deleted in steps.
 *   PLACING     The staged records are moved to their real keys, one chunk at a time, and the store's cache reads
 *               them.
 *
 * A crash therefore leaves either the old state or everything needed to build the new one, and the steps resume from
 * the persisted progress. During the last two phases the replica votes and appends entries, because its log and hard
 * state are intact, but it applies nothing and serves no reads. Every byte is written twice. In return, the old state
 * stays usable until the new one is complete, which matters to a group that has lost another replica.
 */
export class Install {
  readonly rangeId: number;
  /** The id that the sender chose for this transfer. */
  readonly transfer: number;
  /** The number of chunks that are durable, or will be at the end of this turn. */
  received = 0;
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

  constructor(rangeId: number, transfer: number) {
    this.rangeId = rangeId;
    this.transfer = transfer;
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
    return install;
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

  /** Accepts the chunk if it is the next in order, and ignores it otherwise. It returns false for a malformed chunk. */
  take(number: number, isLast: boolean, bytes: Uint8Array): boolean {
    this.mustRespond = true;
    if (this.isCommitted || this.total > 0 || number !== this.received) return true;
    const reader = new ByteReader(bytes);
    const head = number === 0 ? parseRemoteHead(reader) : this.head;
    if (head === undefined || !holdsRecords(reader, stateSpans(head.descriptor))) return false;
    this.head = head;
    this.incoming.push(bytes);
    this.received++;
    if (isLast) this.total = this.received;
    return true;
  }

  /** Writes the newly received chunks to the staging area. */
  stage(writer: KvWriter): void {
    if (this.incoming.length === 0) return;
    const first = this.received - this.incoming.length;
    for (let at = 0; at < this.incoming.length; at++)
      writer.put(this.chunkKey(first + at), this.incoming[at]!);
    this.incoming = [];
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

  /** Performs one step of the installation, and returns true when the snapshot is fully installed. */
  step(turn: Turn, { cache, shared }: StoreParts = {}): boolean {
    const { writer } = turn;
    if (this.phase === PHASE.CLEARING) {
      let left = CLEAR_KEYS_MAX;
      while (this.clear.length > 0 && left > 0) {
        const span = this.clear[0]!;
        const gone = cache?.release(span, writer) === false ? left : removeSome(writer, span, left, shared);
        if (gone < left) this.clear.shift();
        left -= gone;
      }
      if (this.clear.length === 0) this.phase = PHASE.PLACING;
      this.save(writer);
      if (left === 0) return false;
    }
    for (let at = 0; at < PLACE_CHUNKS_MAX && this.placed < this.total; at++) this.place(writer, shared);
    if (this.placed < this.total || cache?.load(this.head!.descriptor.boundary, writer) === false) {
      this.save(writer);
      return false;
    }
    // The staging area may still hold chunks of an earlier, abandoned snapshot.
    if (!this.dropStage(writer)) return false;
    writer.remove(this.receivedKey());
    return true;
  }

  private place(writer: KvWriter, shared: SharedValues | undefined): void {
    const key = this.chunkKey(this.placed);
    const stored = writer.get(key);
    assert(stored !== undefined, 'a received chunk is in the staging area');
    const reader = new ByteReader(copyOf(stored));
    if (this.placed === 0) readSnapshotHead(reader);
    const spans = stateSpans(this.head!.descriptor);
    while (reader.remaining > 0) {
      const at = reader.blob();
      assert(isWithin(at, spans), 'a snapshot holds only keys of its range');
      if (shared === undefined) writer.put(at, reader.blob());
      else shared.place(at, reader.blob(), writer);
    }
    writer.remove(this.chunkKey(this.placed++));
  }

  /** Deletes some chunks of an unwanted snapshot, and returns true when none are left. */
  discard(writer: KvWriter): boolean {
    assert(!this.isCommitted, 'an accepted snapshot is never discarded');
    this.incoming = [];
    // A crash between these steps is harmless, because the transfer could only start over.
    if (!this.dropStage(writer)) return false;
    writer.remove(this.receivedKey());
    return true;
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
