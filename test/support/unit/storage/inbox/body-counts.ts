import { ByteReader } from '../../../../../src/common/base/bytes.js';
import { bodyId, isReference } from '../../../../../src/common/contract/queue-entry.js';
import { holdsEntry } from '../../../../../src/storage/inbox/format/keys.js';
import type { KvReader } from '../../../../../src/storage/kv/engine/engine.js';
import { RECORD_RANGE_AT, readOrdered53, recordSpan } from '../../../../../src/storage/kv/keys.js';
import { entriesIn } from '../../../../../src/storage/kv/kv.js';
import { RECORD } from '../../../../../src/storage/kv/replicated/records.js';

const EVERYTHING = { start: Uint8Array.of(0x10), end: Uint8Array.of(0xff) };

/** Returns the reference counts of a store's bodies, and throws unless they match its keys. The journal must be empty. */
export function bodyCounts(engine: KvReader): number[] {
  const references = new Map<string, number>();
  for (const [key, value] of entriesIn(engine, EVERYTHING))
    if (holdsEntry(key) && isReference(value))
      references.set(bodyId(value), (references.get(bodyId(value)) ?? 0) + 1);
  const records = entriesIn(engine, recordSpan(RECORD.BODY));
  const part = (number: number) => records.filter(([key]) => readOrdered53(key, RECORD_RANGE_AT) === number);
  if (part(1).length !== references.size || part(2).length !== references.size)
    throw new Error(`entries refer to ${references.size} bodies, but ${part(2).length} are stored`);
  return part(1).map(([key, value]) => {
    const count = new ByteReader(value).u53();
    if (count === references.get(bodyId(key))) return count;
    throw new Error(`a body counts ${count} references, but has ${references.get(bodyId(key))}`);
  });
}
