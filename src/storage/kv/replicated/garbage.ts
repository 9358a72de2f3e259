import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { KvReader, KvWriter } from '../engine/engine.js';
import { copyOf, RECORD_RANGE_AT, readOrdered53, recordKey, recordSpan } from '../keys.js';
import { overlap, type StoreParts } from '../kv.js';
import { readVersion } from './log-records.js';
import { RECORD, RECORDS_VERSION } from './records.js';
import { clearSpans, type Span } from './spans.js';

/** One turn deletes at most this many keys. */
const GARBAGE_KEYS_MAX = 512; // @tiny 2 16

/**
 * Deletes the keys of destroyed replicas in steps, so that removing a large range does not stall the store. The
 * remaining spans are persisted. replica-table.ts installs nothing over keys that still await deletion.
 */
export class Garbage {
  private readonly byRange = new Map<number, Span[]>();

  open(reader: KvReader): void {
    this.byRange.clear();
    const { start, end } = recordSpan(RECORD.GARBAGE);
    reader.scan(start, end, (key, value) => {
      const record = new ByteReader(copyOf(value));
      readVersion(record);
      const spans: Span[] = [];
      for (let left = record.u16(); left > 0; left--)
        spans.push({ start: copyOf(record.blob()), end: copyOf(record.blob()) });
      this.byRange.set(readOrdered53(key, RECORD_RANGE_AT), spans);
      return true;
    });
  }

  get isEmpty(): boolean {
    return this.byRange.size === 0;
  }

  has(rangeId: number): boolean {
    return this.byRange.has(rangeId);
  }

  overlaps(span: Span): boolean {
    for (const spans of this.byRange.values()) if (spans.some(garbage => overlap(garbage, span))) return true;
    return false;
  }

  add(writer: KvWriter, rangeId: number, spans: readonly Span[]): void {
    const all = [...(this.byRange.get(rangeId) ?? []), ...spans];
    this.byRange.set(rangeId, all);
    this.save(writer, rangeId, all);
  }

  /** Deletes as many keys as one turn may. */
  step(writer: KvWriter, parts: StoreParts = {}): void {
    let left = GARBAGE_KEYS_MAX;
    for (const [rangeId, spans] of this.byRange) {
      const count = spans.length;
      left = clearSpans(writer, spans, left, parts);
      if (spans.length === 0) {
        this.byRange.delete(rangeId);
        writer.remove(garbageKey(rangeId));
        writer.reclaimSoon?.();
      } else if (spans.length < count) this.save(writer, rangeId, spans);
      if (left <= 0) return;
    }
  }

  private save(writer: KvWriter, rangeId: number, spans: readonly Span[]): void {
    const value = new ByteWriter(128).u8(RECORDS_VERSION).u16(spans.length);
    for (const { start, end } of spans) value.blob(start).blob(end);
    writer.put(garbageKey(rangeId), value.view());
  }
}

function garbageKey(rangeId: number): Uint8Array {
  return recordKey(new ByteWriter(16), RECORD.GARBAGE, rangeId).view();
}
