import { ByteWriter } from '../../base/bytes.js';
import type { KvWriter } from '../engine/engine.js';
import { copyOf, localPrefix, recordKey } from '../keys.js';
import type { SharedValues } from '../kv.js';
import type { Descriptor } from './descriptor.js';
import { sessionSpan } from './proposal-dedup.js';
import { RECORD } from './records.js';

/** A key interval that includes `start` and excludes `end`. Its keys may be longer than a range boundary allows. */
export interface Span {
  readonly start: Uint8Array;
  readonly end: Uint8Array;
}

/** Returns the span of the per-range records that a coprocessor keeps under `localKey`. */
export function localSpan(service: number, rangeId: number): Span {
  const start = localPrefix(new ByteWriter(16), service, rangeId).copy();
  // Every kind byte is below 0xff.
  return { start, end: Buffer.concat([start, Uint8Array.of(0xff)]) };
}

/** Returns the spans of a range's replicated state in the order of a snapshot, starting with the descriptor. */
export function stateSpans(descriptor: Pick<Descriptor, 'id' | 'service' | 'boundary'>): readonly Span[] {
  const { id, service, boundary } = descriptor;
  const record = recordKey(new ByteWriter(16), RECORD.DESCRIPTOR, id).copy();
  return [
    { start: record, end: Buffer.concat([record, Uint8Array.of(0)]) },
    sessionSpan(id),
    localSpan(service, id),
    boundary,
  ];
}

/** Returns the spans that are private to a replica: its log and any staged snapshot. */
export function ownSpans(rangeId: number): readonly Span[] {
  return [RECORD.STATE, RECORD.LOG, RECORD.STAGE, RECORD.RECEIVED].map(kind => ({
    start: recordKey(new ByteWriter(16), kind, rangeId).copy(),
    end: recordKey(new ByteWriter(16), kind, rangeId + 1).copy(),
  }));
}

/**
 * Deletes up to `keysMax` keys of the span and returns their number. A lower number means that the span is now empty.
 */
export function removeSome(
  writer: KvWriter,
  { start, end }: Span,
  keysMax: number,
  shared?: SharedValues,
): number {
  const keys: Uint8Array[] = [];
  writer.scan(start, end, (key, value) => {
    shared?.removed(key, value);
    keys.push(copyOf(key));
    return keys.length < keysMax;
  });
  for (const key of keys) writer.remove(key);
  return keys.length;
}
