import { ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import type { KvReader, KvWriter } from '../engine/engine.js';
import { localKey, ordered53, prefixEnd, readOrdered53 } from '../keys.js';
import { type Boundary, entriesIn } from '../kv.js';

const KIND_SEEN = 0x75;
const KIND_AGE = 0x76;
const ID_BYTES = 7;
/**
 * An id is remembered for this long. A repeat comes within seconds, and a node that was paused for longer has
 * abandoned its own attempt.
 */
const KNOWN_MS = 600_000;
/**
 * Each new id evicts up to this many old ones, so the record never exceeds the peak number of ids per
 * `KNOWN_MS`.
 */
const FORGOTTEN_MAX = 2;

/**
 * Remembers the deduplication ids (contract/will.ts) that a range has seen recently. After a split, both halves know
 * all of them.
 *
 * Entries, after `L service range`: `0x75 id` → a note of the service; `0x76 time id` → empty.
 */
export class SeenIds {
  private readonly service: number;
  private readonly rangeId: number;
  private readonly key = new ByteWriter(32);
  /** No entry is older than this, so most ids need no search for old ones. */
  private oldestMs = 0;

  constructor(service: number, rangeId: number) {
    this.service = service;
    this.rangeId = rangeId;
  }

  get(id: number, reader: KvReader): Uint8Array | undefined {
    return reader.get(ordered53(this.begin(KIND_SEEN), id).view());
  }

  put(id: number, nowMs: number, note: Uint8Array, writer: KvWriter): void {
    if (this.get(id, writer) === undefined) {
      if (this.oldestMs < nowMs - KNOWN_MS) this.forget(nowMs - KNOWN_MS, writer);
      this.oldestMs = Math.min(this.oldestMs, nowMs);
      writer.put(ordered53(ordered53(this.begin(KIND_AGE), nowMs), id).view(), NO_BYTES);
    }
    writer.put(ordered53(this.begin(KIND_SEEN), id).view(), note);
  }

  private forget(beforeMs: number, writer: KvWriter): void {
    const ages = this.spanOf(KIND_AGE, this.rangeId);
    this.oldestMs = Number.POSITIVE_INFINITY;
    for (const [key] of entriesIn(writer, ages, FORGOTTEN_MAX)) {
      this.oldestMs = readOrdered53(key, ages.start.length);
      if (this.oldestMs >= beforeMs) return;
      writer.remove(key);
      writer.remove(this.keyOf(KIND_SEEN, key.subarray(-ID_BYTES)));
    }
  }

  /** Must be called when the stored entries have changed otherwise, as after a snapshot or a failed transaction. */
  reset(): void {
    this.oldestMs = 0;
  }

  /** Takes over the ids of a range that is merged into this one. `join` combines two notes about the same id. */
  absorb(
    absorbed: number,
    writer: KvWriter,
    join?: (own: Uint8Array, other: Uint8Array) => Uint8Array,
  ): void {
    this.reset();
    for (const kind of [KIND_SEEN, KIND_AGE]) {
      const from = this.spanOf(kind, absorbed);
      for (const [absorbedKey, note] of entriesIn(writer, from)) {
        const key = this.keyOf(kind, absorbedKey.subarray(from.start.length));
        const own = writer.get(key);
        if (own === undefined) writer.put(key, note);
        else if (kind === KIND_SEEN && join !== undefined) writer.put(key, join(own, note));
      }
    }
  }

  private begin(kind: number, range = this.rangeId): ByteWriter {
    return localKey(this.key, this.service, range, kind);
  }

  private keyOf(kind: number, rest: Uint8Array): Uint8Array {
    return this.begin(kind).raw(rest).view();
  }

  private spanOf(kind: number, range: number): Boundary {
    const start = this.begin(kind, range).copy();
    return { start, end: prefixEnd(start) };
  }
}
