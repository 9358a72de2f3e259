import { ABANDONED_MS } from '../../../common/contract/shortages.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { offlineMsOf } from './growth.js';
import type { Sessions } from './sessions.js';
import type { ClientTest } from './subscribers.js';

/**
 * Draws a stored member of a shared group with `pick`, and one that left seven days ago only if there is no other. Its full
 * queue might drop a message for which another member has room, and no publisher would learn of that.
 */
export function drawYounger<Member>(
  sessions: Sessions,
  reader: KvReader,
  tenant: string,
  nowMs: number,
  pick: (isMeant?: ClientTest) => Member | undefined,
): Member | undefined {
  const isYounger = (clientId: string) => {
    const session = sessions.load(tenant, clientId, reader);
    return session !== undefined && offlineMsOf(session, nowMs) < ABANDONED_MS;
  };
  return pick(isYounger) ?? pick();
}
