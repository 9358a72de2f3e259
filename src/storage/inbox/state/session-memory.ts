import type { KvReader } from '../../kv/engine/engine.js';
import { prefixEnd, SERVICE, tenantOf } from '../../kv/keys.js';
import { entriesIn, wholeService } from '../../kv/kv.js';
import { DATA, InboxKeys, KIND, NUMBER_BYTES, type SessionAddress } from '../format/keys.js';
import { walkClients } from './client-walk.js';

/** The approximate memory that a loaded session and each of its subscriptions take. */
export const SESSION_BYTES = 1700;
export const SUBSCRIPTION_BYTES = 200;
/** The store, the match thread and at least one mqtt thread each hold the text of a filter. */
const FILTER_COPIES = 3;

/** Counts a session's subscriptions, and estimates the memory that it takes in the whole node. It decodes no filter. */
export function measureSession(session: SessionAddress, keys: InboxKeys, reader: KvReader) {
  const prefix = keys.data(session).u8(DATA.FILTER).copy();
  const size = { subscriptions: 0, memoryBytes: SESSION_BYTES };
  reader.scan(prefix, prefixEnd(prefix), key => {
    size.subscriptions++;
    size.memoryBytes += SUBSCRIPTION_BYTES + FILTER_COPIES * (key.length - prefix.length);
    return true;
  });
  return size;
}

/** Estimates the memory that loading the stored sessions takes, without loading them. It leaves out the old layout. */
export function estimateSessionMemory(reader: KvReader): number {
  const keys = new InboxKeys();
  const all = wholeService(SERVICE.SESSIONS);
  let bytes = 0;
  for (let { start } = all; ;) {
    const [first] = entriesIn(reader, { start, end: all.end }, 1);
    if (first === undefined) return bytes;
    const tenant = tenantOf(first[0]);
    walkClients(reader, keys.ofKind(tenant, KIND.CLIENTS), (key, at) => {
      if (key[at] === KIND.SESSION) bytes += SESSION_BYTES;
      else if (key[at] === KIND.DATA && key[at + 1 + NUMBER_BYTES] === DATA.FILTER)
        bytes += SUBSCRIPTION_BYTES;
      return true;
    });
    start = keys.ofTenant(tenant).end;
  }
}
