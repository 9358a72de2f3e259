import { ByteWriter } from '../../base/bytes.js';
import type { KvWriter } from '../engine/engine.js';
import { copyOf, localPrefix, recordKey } from '../keys.js';
import type { Descriptor } from './descriptor.js';
import { sessionSpan } from './proposal-dedup.js';
import { RECORD } from './records.js';

/** Keys from `start` on and below `end`, which may be longer than any range's. */
export interface Span {
  readonly start: Uint8Array;
  readonly end: Uint8Array;
}

/** What a range's coprocessor keeps about it as a whole. */
export function localSpan(service: number, rangeId: number): Span {
  const start = localPrefix(new ByteWriter(16), service, rangeId).copy();
  // Kinds are below 0xff.
  return { start, end: Buffer.concat([start, Uint8Array.of(0xff)]) };
}

/** All of a range that its replicas have in common, in the order in which it is sent: the descriptor comes first. */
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

/** What a replica has for itself: its log, and what it is receiving. */
export function ownSpans(rangeId: number): readonly Span[] {
  return [RECORD.STATE, RECORD.LOG, RECORD.STAGE, RECORD.RECEIVED].map(kind => ({
    start: recordKey(new ByteWriter(16), kind, rangeId).copy(),
    end: recordKey(new ByteWriter(16), kind, rangeId + 1).copy(),
  }));
}

/** Removes up to `keysMax` keys of the span; gives how many there were, which is less than that when it is empty. */
export function removeSome(writer: KvWriter, { start, end }: Span, keysMax: number): number {
  const keys: Uint8Array[] = [];
  writer.scan(start, end, key => {
    keys.push(copyOf(key));
    return keys.length < keysMax;
  });
  for (const key of keys) writer.remove(key);
  return keys.length;
}
