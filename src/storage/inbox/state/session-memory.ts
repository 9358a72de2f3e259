import type { StoredSubscription } from '../../../common/contract/subscription.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { SERVICE, tenantOf } from '../../kv/keys.js';
import { entriesIn, wholeService } from '../../kv/kv.js';
import { DATA, InboxKeys, KIND, NUMBER_BYTES } from '../format/keys.js';
import { walkClients } from './client-walk.js';

/** The approximate memory that a loaded session and each of its subscriptions take. */
export const SESSION_BYTES = 1700;
export const SUBSCRIPTION_BYTES = 200;
/** The store, the match thread and at least one mqtt thread each hold the text of a filter. */
const FILTER_COPIES = 3;

/** Estimates the memory that a session with these subscriptions takes in the whole node. */
export function memoryBytesOf(subscriptions: readonly StoredSubscription[]): number {
  return subscriptions.reduce(
    (sum, { filter }) => sum + SUBSCRIPTION_BYTES + FILTER_COPIES * filter.length,
    SESSION_BYTES,
  );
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
