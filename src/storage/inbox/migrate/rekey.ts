import type { KvWriter } from '../../kv/engine/engine.js';
import { copyOf, kindAt } from '../../kv/keys.js';
import { entriesIn, overlap } from '../../kv/kv.js';
import { removeSome } from '../../kv/replicated/spans.js';
import { KIND } from '../format/keys.js';
import { deadlineValue } from '../format/values.js';
import type { RangeMeta } from '../state/range-meta.js';
import type { SessionRecord } from '../state/session-record.js';
import type { Sessions } from '../state/sessions.js';

/** One REKEY command converts at most this many whole sessions, and fewer if they have many entries. */
export const REKEYED_MAX = 32;
const ENTRIES_MAX = 256;

/**
 * Converts some of a tenant's sessions from keys by instance to keys by client (keys.ts) while they stay in use. A
 * tenant that is moving is skipped, because every export of it must find the sessions in the same order.
 */
export function rekey(sessions: Sessions, meta: RangeMeta, tenant: string, writer: KvWriter): void {
  const records = sessions.keys.ofKind(tenant, KIND.SESSION);
  if (!overlap(meta.boundary, records) || meta.placements.isMovedOut(tenant)) return;
  if (removeSome(writer, sessions.keys.ofKind(tenant, KIND.NAME), ENTRIES_MAX) === ENTRIES_MAX) return;
  let entries = 0;
  for (const session of sessions.someOf(tenant, records, REKEYED_MAX, writer))
    if (entries < ENTRIES_MAX) entries += move(sessions, session, writer);
}

/** Converts the keys of one session and returns the number of its entries. */
function move(sessions: Sessions, session: SessionRecord, writer: KvWriter): number {
  const { keys } = sessions;
  const { tenant, clientId, dueMs, willDueMs } = session;
  const client = copyOf(keys.client(tenant, clientId));
  const moved = (key: Uint8Array) => Buffer.concat([client, key.subarray(kindAt(key) - 1)]);
  sessions.writeThrough(session, writer);
  const entries = entriesIn(writer, keys.allData(session));
  const will = copyOf(keys.ofInstance(session, KIND.WILL));
  if (session.hasWill) entries.push([will, copyOf(writer.get(will)!)]);
  for (const [key, value] of entries) {
    writer.remove(key);
    writer.put(moved(key), value);
  }
  const moveDue = (key: Uint8Array) => {
    sessions.removeDue(key, writer);
    sessions.putDue(moved(key), deadlineValue(sessions.value, clientId), writer);
  };
  if (dueMs >= 0) moveDue(keys.due(session, KIND.EXPIRY, dueMs));
  if (willDueMs > 0) moveDue(keys.due(session, KIND.WILL_DUE, willDueMs));
  writer.remove(keys.session(session));
  session.isByClient = true;
  sessions.tenantStates.get(tenant)!.byInstance--;
  sessions.tallies.rekeyed();
  return entries.length + 1;
}
