import type { KvReader } from '../../kv/engine/engine.js';
import { isAbandoned } from './growth.js';
import type { Sessions } from './sessions.js';
import type { ClientTest } from './subscribers.js';

/**
 * Draws a stored member of a shared group with `pick`, and an abandoned one only if there is no other. Its full queue would
 * drop a message for which another member has room, and no publisher would learn of that.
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
    return session !== undefined && !isAbandoned(session, nowMs);
  };
  return pick(isYounger) ?? pick();
}
