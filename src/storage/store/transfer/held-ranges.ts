import { ByteReader } from '../../../common/base/bytes.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { compareKeys, recordSpan } from '../../kv/keys.js';
import { type Boundary, contains, entriesIn } from '../../kv/kv.js';
import { type Descriptor, readDescriptor } from '../../kv/replicated/descriptor.js';
import { Install } from '../../kv/replicated/install.js';
import { RECORD } from '../../kv/replicated/records.js';

/**
 * Returns the ranges of a service whose keys an engine holds completely, in key order. Other keys may be left over from
 * a removed replica, or belong to a snapshot that is being installed.
 */
export function heldRanges(reader: KvReader, service: number): Descriptor[] {
  return entriesIn(reader, recordSpan(RECORD.DESCRIPTOR))
    .map(([, value]) => readDescriptor(new ByteReader(value)))
    .filter(range => range.service === service && Install.open(range.id, reader)?.isCommitted !== true)
    .sort((one, other) => compareKeys(one.boundary.start, other.boundary.start));
}

/** Returns the adjacent ranges that hold the beginning of `span`, and the key at which they or the span end. */
export function leadingRanges(ranges: readonly Descriptor[], span: Boundary) {
  const leading: Descriptor[] = [];
  let end = span.start;
  for (const range of ranges) {
    if (!contains(range.boundary, end) || !contains(span, end)) continue;
    leading.push(range);
    end = contains(span, range.boundary.end) ? range.boundary.end : span.end;
  }
  return { leading, end };
}
