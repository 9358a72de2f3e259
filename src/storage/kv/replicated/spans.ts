import { ByteWriter } from '../../../common/base/bytes.js';
import type { KvWriter } from '../engine/engine.js';
import { copyOf, localPrefix, recordKey } from '../keys.js';
import type { SharedValues, StoreParts } from '../kv.js';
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
export function removeSome(writer: KvWriter, span: Span, keysMax: number, shared?: SharedValues): number {
  return removeStep(writer, span, keysMax, shared, Number.POSITIVE_INFINITY).keys;
}

/** A deletion reads each value, so one step of a store's own clean-up ends after this many bytes. */
const STEP_BYTES_MAX = 4 * 1024 * 1024; // @tiny 256 4096

/** Deletes keys of the span until it is empty, or until their number or the size of their values reaches its limit. */
export function removeStep(
  writer: KvWriter,
  { start, end }: Span,
  keysMax: number,
  shared: Pick<SharedValues, 'removed'> | undefined,
  bytesMax = STEP_BYTES_MAX,
): { readonly keys: number; readonly isDone: boolean } {
  const keys: Uint8Array[] = [];
  let bytes = 0;
  let isDone = true;
  writer.scan(start, end, (key, value) => {
    shared?.removed(key, value);
    bytes += value.length;
    isDone = keys.push(copyOf(key)) < keysMax && bytes < bytesMax;
    return isDone;
  });
  for (const key of keys) writer.remove(key);
  return { keys: keys.length, isDone };
}

/**
 * Takes one step in deleting `spans`, and removes the emptied ones from that list. It returns how many of `keysMax`
 * keys the turn may still delete.
 */
export function clearSpans(
  writer: KvWriter,
  spans: Span[],
  keysMax: number,
  { cache, shared }: StoreParts,
): number {
  let left = keysMax;
  for (; spans.length > 0; spans.shift()) {
    if (cache?.release(spans[0]!, writer) === false) return 0;
    const { keys, isDone } = removeStep(writer, spans[0]!, left, shared);
    if (!isDone) return 0;
    left -= keys;
  }
  return left;
}
