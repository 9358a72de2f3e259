import { type Refusal, refusal } from '../../control/answer.js';
import type { Caller } from '../../control/route.js';

/**
 * Refuses a topic or filter below `$SYS` to a key that is bound to a tenant. These retained messages lie in the default
 * tenant, but count the clients and messages of all tenants. No wildcard matches their first level.
 */
export function refuseNodeTopic(caller: Caller | undefined, topic: string | undefined): Refusal | undefined {
  if (caller?.tenant === undefined || topic?.split('/', 1)[0] !== '$SYS') return undefined;
  return refusal(403, 'the topics below $SYS/ concern the whole node, and the key is bound to one tenant');
}
