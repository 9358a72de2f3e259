import { RECORD_PREFIX, RecordsError } from '../../../broker/records/records.js';
import type { RecordMap } from '../../../broker/records/replication.js';
import type { Clock } from '../../../common/base/env.js';
import { CALL_KIND, type CallKind } from '../../../storage/kv/client/client.js';
import { encodeDelete, encodeGet, encodePut, mapKey } from '../../../storage/kv/map/map-codec.js';
import { MapListing } from '../../../storage/kv/map/map-listing.js';
import { call, type MapAccess } from '../storage/map-access.js';

const CALL_MS = 5_000;

/** Returns the records' view of the cluster's map. */
export function recordMap(access: MapAccess, clock: Clock): RecordMap {
  const request = async (kind: CallKind, key: Uint8Array, body: Uint8Array) => {
    const end = await call(access, kind, key, body, CALL_MS);
    if (end.kind !== 'answer') throw new RecordsError('unavailable', end.why);
    return end;
  };
  return {
    async get(key) {
      const { answer } = await request(CALL_KIND.QUERY, mapKey(key), encodeGet(key));
      if (answer?.kind === 'absent') return { text: undefined, revision: 0 };
      if (answer?.kind !== 'found') throw invalidResponse();
      return { text: textOf(answer.value), revision: answer.revision };
    },
    async write(key, text, expected) {
      const change = { key, expected, nowMs: clock.wallMs() };
      const body =
        text === undefined ? encodeDelete(change) : encodePut({ ...change, value: Buffer.from(text) });
      const { answer } = await request(CALL_KIND.MUTATE, mapKey(key), body);
      if (answer?.kind === 'full')
        throw new RecordsError('full', "the cluster's map is full: delete something first");
      if (answer === undefined)
        throw new RecordsError(
          'unavailable',
          'the answer was lost, so the change may have been made: check it',
        );
      if (!['put', 'deleted', 'conflict'].includes(answer.kind)) throw invalidResponse();
      return answer.kind !== 'conflict';
    },
    async *pages() {
      const listing = new MapListing({ prefix: RECORD_PREFIX, withValues: true });
      while (!listing.isDone) {
        const { output } = await request(CALL_KIND.QUERY, listing.key, listing.request());
        const step = output && listing.take(output);
        if (step?.kind !== 'page') throw invalidResponse();
        yield step.entries.map(({ key, value }) => [key, textOf(value!)] as const);
      }
    },
  };
}

function textOf(value: Uint8Array): string {
  return Buffer.from(value).toString();
}

function invalidResponse(): RecordsError {
  return new RecordsError('unavailable', 'a store sent an invalid answer; compare the versions of the nodes');
}
