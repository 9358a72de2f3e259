import { readUtf8 } from '../../../common/base/short-text.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { copyOf, kindAt, prefixEnd } from '../../kv/keys.js';
import { type Boundary, contains } from '../../kv/kv.js';
import { DATA, KIND, NUMBER_BYTES } from '../format/keys.js';

/** After stepping over this many queued messages, a seek is cheaper than further steps. */
const STEPS_MAX = 4;

/**
 * Visits the per-client entries in `span`, skipping queued and delayed messages, until `visit` returns false. `at` is the offset of
 * the entry's kind in its key.
 */
export function walkClients(
  reader: KvReader,
  span: Boundary,
  visit: (key: Uint8Array, at: number, value: Uint8Array) => boolean,
): void {
  const clientAt = kindAt(span.start) + 1;
  for (let next: Uint8Array | undefined = span.start; next !== undefined;) {
    const from: Uint8Array = next;
    let steps = 0;
    next = undefined;
    reader.scan(from, span.end, (key, value) => {
      const at = key.indexOf(0, clientAt) + 1;
      if (key[at] === KIND.DELAYED) {
        next = prefixEnd(key.subarray(0, at + 1));
        return false;
      }
      const isQueued = key[at] === KIND.DATA && key[at + 1 + NUMBER_BYTES] === DATA.QUEUED;
      steps = isQueued ? steps + 1 : 0;
      if (!isQueued) return visit(key, at, value);
      if (steps > STEPS_MAX) next = prefixEnd(key.subarray(0, key.length - NUMBER_BYTES));
      return next === undefined;
    });
  }
}

/** Returns the client id in a key that {@link walkClients} has visited. */
export function clientOf(key: Uint8Array, at: number): string {
  return readUtf8(key, kindAt(key) + 1, at - 1);
}

/** Yields the client id and a copy of the record of each session in the span. It seeks past filters and messages. */
export function* recordsByClient(reader: KvReader, span: Boundary) {
  const clientAt = kindAt(span.start) + 1;
  for (let from = span.start; ;) {
    let key: Uint8Array | undefined;
    reader.scan(from, span.end, first => {
      key = copyOf(first.subarray(0, first.indexOf(0, clientAt) + 2));
      key[key.length - 1] = KIND.SESSION;
      return false;
    });
    if (key === undefined) return;
    from = prefixEnd(key.subarray(0, -1));
    const record = contains(span, key) ? reader.get(key) : undefined;
    if (record !== undefined) yield [clientOf(key, key.length - 1), copyOf(record)] as const;
  }
}
