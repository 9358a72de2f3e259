import { ABANDONED_MS } from '../../../common/contract/shortages.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { offlineMsOf } from './growth.js';
import type { SessionRecord } from './session-record.js';
import type { Sessions } from './sessions.js';
import type { ClientTest } from './subscribers.js';

/**
 * Returns true for a member that left seven days ago. Its full queue might drop a message for which another member has room,
 * and no publisher would learn of that.
 */
export function isLongGone(session: SessionRecord, nowMs: number): boolean {
  return offlineMsOf(session, nowMs) >= ABANDONED_MS;
}

/** Draws a stored member of a shared group with `pick`, and one that is long gone only if there is no other. */
export function drawYounger<Member>(
  sessions: Sessions,
  reader: KvReader,
  tenant: string,
  nowMs: number,
  pick: (isMeant?: ClientTest) => Member | undefined,
): Member | undefined {
  const isYounger = (clientId: string) => {
    const session = sessions.load(tenant, clientId, reader);
    return session !== undefined && !isLongGone(session, nowMs);
  };
  return pick(isYounger) ?? pick();
}
