import { assert } from '../../../common/base/assert.js';
import { type ByteReader, ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import { VarintReader, VarintWriter } from '../../../common/base/varint.js';
import { BY_KEY, KeySample } from '../coprocessor/key-sample.js';
import type { KvReader, KvWriter } from '../engine/engine.js';
import { localKey, SERVICE } from '../keys.js';
import {
  type Boundary,
  type Coprocessor,
  counterAfterLoss,
  type RangeHints,
  type RangeSplit,
} from '../kv.js';
import {
  beginResponse,
  type Change,
  MAP_STATUS,
  type MapQuery,
  readCommand,
  readQuery,
  readStored,
  type StoredEntry,
  writeEntry,
  writeStored,
} from './map-codec.js';

/**
 * The map stores an operator's small values under text keys, and is linearizable per key. map-codec.ts has the commands
 * and answers, and map-listing.ts the caller's side of a listing across ranges.
 *
 *   `m key`             u8 version, revision, modifiedAtMs, value
 *   `L m range 0x63`    u8 version, revision, entries, bytes, entriesMax, bytesMax (written once per transaction)
 *
 * Invariants
 * - A command that is malformed, or whose key is outside the range, is answered with a status and changes nothing. Any
 *   node can put a command into the log that all replicas apply, so nothing about it is asserted.
 * - Each put takes its revision from the range's counter. A split copies the counter and a merge keeps the greater one,
 *   so no two puts of a key share a revision, even if the key was deleted in between. A recovery skips the lost ones.
 * - `entries` and `bytes` count the range's contents. `bytes` includes the keys with their service byte.
 * - The quotas of all ranges (entriesMax and bytesMax) add up to the limit of the whole map. In a split, each half gets
 *   what it holds plus half of the free quota, and a merge adds both quotas. The limit thus holds without coordination,
 *   but one range may be full while another is not. A put that does not grow its entry is always accepted.
 * - No clock is read. The time of a change comes from its command, and is only stored.
 *
 * Limits: keys are 1 to 512 bytes of UTF-8 without U+0000, values are at most 64 KiB, and {@link MAP_LIMITS} bounds the
 * whole map. A list answer has at most 1,000 entries and 256 KiB besides the first entry, and scans at most 1 MiB. A
 * split reads the upper half's entries once, inside the transaction. The store does no other work meanwhile, so the
 * pause grows with their number.
 *
 * Difference from etcd: there are no history, watches or leases, and revisions count the puts of a range, not of the
 * whole map.
 */
export interface MapLimits {
  readonly entriesMax: number;
  readonly bytesMax: number;
}

/** The limits of the whole map. The first range gets them as its quota, so all stores must use the same values. */
const MAP_LIMITS: MapLimits = { entriesMax: 1_000_000, bytesMax: 1024 * 1024 * 1024 };

const KIND_META = 0x63;
const META_VERSION = 1;
/** One LIST request scans at most this many bytes of entries. */
const SCAN_BYTES_MAX = 1024 * 1024;

/** A range's stored revision counter, usage and quota. */
interface RangeMeta {
  revision: number;
  entries: number;
  bytes: number;
  entriesMax: number;
  bytesMax: number;
}

export class MapCoprocessor implements Coprocessor {
  private readonly rangeId: number;
  private readonly limits: MapLimits;
  private readonly sample = new KeySample([BY_KEY]);
  private boundary: Boundary = { start: NO_BYTES, end: NO_BYTES };
  private meta: RangeMeta;
  private isDirty = false;
  private readonly key = new ByteWriter(32);
  private readonly value = new VarintWriter(1024);
  private readonly response = new VarintWriter(1024);

  constructor(rangeId: number, limits: MapLimits = MAP_LIMITS) {
    this.rangeId = rangeId;
    this.limits = limits;
    this.meta = firstMeta(limits);
  }

  get entries(): number {
    return this.meta.entries;
  }

  get bytes(): number {
    return this.meta.bytes;
  }

  /** The last revision that was assigned. */
  get revision(): number {
    return this.meta.revision;
  }

  /** The range's part of the map's limits. */
  get quota(): MapLimits {
    return this.meta;
  }

  // -- Commands ------------------------------------------------------------------------------------------------

  mutate(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const command = readCommand(input.bytes, input.position, input.end);
    input.position = input.end;
    const { response } = this;
    if (command.kind === 'unread') beginResponse(response, command.status);
    else if (!this.covers(command.change.key)) beginResponse(response, MAP_STATUS.OUTSIDE);
    else if (command.kind === 'put') this.put(command.change, command.value, writer);
    else this.remove(command.change, writer);
    output.raw(response.bytes, 0, response.length);
  }

  private covers(key: Uint8Array): boolean {
    const { start, end } = this.boundary;
    return Buffer.compare(start, key) <= 0 && Buffer.compare(key, end) < 0;
  }

  private put({ key, nowMs, expected }: Change, value: Uint8Array, writer: KvWriter): void {
    const { meta, response } = this;
    const previous = writer.get(key);
    const previousBytes = previous === undefined ? 0 : key.length + previous.length;
    const has = previous === undefined ? 0 : entryOf(previous).revision;
    if (expected >= 0 && expected !== has) {
      beginResponse(response, MAP_STATUS.CONFLICT).number(has);
      return;
    }
    const stored = writeStored(this.value, meta.revision + 1, nowMs, value);
    const growth = key.length + stored.length - previousBytes;
    const fits =
      (previous !== undefined || meta.entries < meta.entriesMax) &&
      (growth <= 0 || meta.bytes + growth <= meta.bytesMax);
    if (!fits) {
      beginResponse(response, MAP_STATUS.FULL);
      return;
    }
    meta.revision++;
    meta.entries += previous === undefined ? 1 : 0;
    meta.bytes += growth;
    this.isDirty = true;
    this.sample.put(key, key.length + stored.length);
    writer.put(key, stored);
    beginResponse(response, MAP_STATUS.PUT).number(meta.revision);
  }

  private remove({ key, expected }: Change, writer: KvWriter): void {
    const { meta, response } = this;
    const previous = writer.get(key);
    const has = previous === undefined ? 0 : entryOf(previous).revision;
    if (expected >= 0 && expected !== has) {
      beginResponse(response, MAP_STATUS.CONFLICT).number(has);
      return;
    }
    beginResponse(response, MAP_STATUS.DELETED).number(has);
    if (previous === undefined) return;
    meta.entries--;
    meta.bytes -= key.length + previous.length;
    assert(meta.entries >= 0 && meta.bytes >= 0, 'a removed entry was counted');
    this.isDirty = true;
    this.sample.remove(key);
    writer.remove(key);
  }

  recover(nowMs: number): void {
    this.meta.revision = Math.max(this.meta.revision, counterAfterLoss(nowMs));
    this.isDirty = true;
  }

  finish(writer: KvWriter): void {
    if (!this.isDirty) return;
    this.isDirty = false;
    this.writeMeta(this.rangeId, this.meta, writer);
  }

  // -- Queries -------------------------------------------------------------------------------------------------

  query(input: ByteReader, reader: KvReader, output: ByteWriter): void {
    const request = readQuery(input.bytes, input.position, input.end);
    input.position = input.end;
    const { response } = this;
    if (request.kind === 'unread') beginResponse(response, request.status);
    else if (!this.covers(request.kind === 'get' ? request.key : request.from))
      beginResponse(response, MAP_STATUS.OUTSIDE);
    else if (request.kind === 'get') this.get(request.key, reader);
    else {
      const entries = this.list(request, reader);
      output.raw(response.bytes, 0, response.length).raw(entries.bytes, 0, entries.length);
      return;
    }
    output.raw(response.bytes, 0, response.length);
  }

  private get(key: Uint8Array, reader: KvReader): void {
    const stored = reader.get(key);
    if (stored === undefined) {
      beginResponse(this.response, MAP_STATUS.ABSENT);
      return;
    }
    const { revision, modifiedAtMs, value } = entryOf(stored);
    beginResponse(this.response, MAP_STATUS.FOUND).number(revision).number(modifiedAtMs).blob(value);
  }

  /** Writes the header of a LISTED answer, and returns the encoded entries that follow it. */
  private list(request: Extract<MapQuery, { kind: 'list' }>, reader: KvReader): VarintWriter {
    const { from, entriesMax, bytesMax, withValues } = request;
    const isCut = Buffer.compare(this.boundary.end, request.end) < 0;
    const end = isCut ? this.boundary.end : request.end;
    let next: Uint8Array = isCut ? end : NO_BYTES;
    let count = 0;
    let scanned = 0;
    const entries = this.value.reset();
    reader.scan(from, end, (key, value) => {
      const entry = entryOf(value);
      const bytes = key.length + (withValues ? entry.value.length : 0);
      scanned += key.length + value.length;
      const isFull = count === entriesMax || entries.length + bytes > bytesMax || scanned > SCAN_BYTES_MAX;
      if (count > 0 && isFull) {
        next = Buffer.from(key);
        return false;
      }
      writeEntry(entries, key, entry, withValues);
      count++;
      return true;
    });
    beginResponse(this.response, MAP_STATUS.LISTED)
      .blob(next)
      .byte(withValues ? 1 : 0)
      .number(count);
    return entries;
  }

  // -- The range as a whole ------------------------------------------------------------------------------------

  reset(boundary: Boundary, reader: KvReader): void {
    this.boundary = boundary;
    this.isDirty = false;
    this.meta = this.readMeta(this.rangeId, reader) ?? firstMeta(this.limits);
    this.sample.reset(boundary);
  }

  split({ upper, child }: RangeSplit, writer: KvWriter): void {
    const { meta } = this;
    let entries = 0;
    let bytes = 0;
    writer.scan(upper.start, upper.end, (key, value) => {
      entries++;
      bytes += key.length + value.length;
      return true;
    });
    const freeEntries = Math.floor((meta.entriesMax - meta.entries) / 2);
    const freeBytes = Math.floor((meta.bytesMax - meta.bytes) / 2);
    const taken = { entries, bytes, entriesMax: entries + freeEntries, bytesMax: bytes + freeBytes };
    this.writeMeta(child, { revision: meta.revision, ...taken }, writer);
    meta.entries -= entries;
    meta.bytes -= bytes;
    meta.entriesMax -= taken.entriesMax;
    meta.bytesMax -= taken.bytesMax;
    this.writeMeta(this.rangeId, meta, writer);
  }

  absorb(_boundary: Boundary, absorbed: number, writer: KvWriter): void {
    const { meta } = this;
    // A range without this record was never written to or split, so it has no part of this map's quota.
    const other = this.readMeta(absorbed, writer) ?? firstMeta(NO_QUOTA);
    meta.revision = Math.max(meta.revision, other.revision);
    meta.entries += other.entries;
    meta.bytes += other.bytes;
    meta.entriesMax += other.entriesMax;
    meta.bytesMax += other.bytesMax;
    this.writeMeta(this.rangeId, meta, writer);
  }

  hints(reader: KvReader): RangeHints {
    return this.sample.hints(reader, this.meta.bytes);
  }

  private readMeta(range: number, reader: KvReader): RangeMeta | undefined {
    const stored = reader.get(localKey(this.key, SERVICE.MAP, range, KIND_META).view());
    if (stored === undefined) return undefined;
    const record = new VarintReader(stored);
    const version = record.byte();
    const counts = { revision: record.number(), entries: record.number(), bytes: record.number() };
    const meta = { ...counts, entriesMax: record.number(), bytesMax: record.number() };
    assert(version === META_VERSION && record.isDone, 'the metadata of a map range has the current layout');
    return meta;
  }

  private writeMeta(range: number, meta: RangeMeta, writer: KvWriter): void {
    const value = this.value.reset().byte(META_VERSION).number(meta.revision);
    value.number(meta.entries).number(meta.bytes).number(meta.entriesMax).number(meta.bytesMax);
    writer.put(localKey(this.key, SERVICE.MAP, range, KIND_META).view(), value.view());
  }
}

function firstMeta({ entriesMax, bytesMax }: MapLimits): RangeMeta {
  return { revision: 0, entries: 0, bytes: 0, entriesMax, bytesMax };
}

const NO_QUOTA: MapLimits = { entriesMax: 0, bytesMax: 0 };

function entryOf(stored: Uint8Array): StoredEntry {
  const entry = readStored(stored);
  assert(entry !== undefined, 'a stored map entry has the current layout');
  return entry;
}
