import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { type Refusal, refusal } from '../../control/response.js';
import type { Caller } from '../../control/route.js';

/**
 * Refuses a topic or filter below `$SYS` to a key that is bound to a tenant. These retained messages lie in the default
 * tenant, but count the clients and messages of all tenants. No wildcard matches their first level.
 */
export function refuseNodeTopic(caller: Caller | undefined, topic: string | undefined): Refusal | undefined {
  if (caller?.tenant === undefined || topic?.split('/', 1)[0] !== '$SYS') return undefined;
  return refusal(403, 'the topics below $SYS/ concern the whole node, and the key is bound to one tenant');
}

/** Refuses a key that is bound to a tenant any change to a bridge, which the operator has configured. */
export function refuseBridge(caller: Caller | undefined, ...clientIds: string[]): Refusal | undefined {
  if (caller?.tenant === undefined || !clientIds.some(id => id.startsWith(BRIDGE_ID_PREFIX)))
    return undefined;
  return refusal(403, "a bridge is part of the node's configuration, and the key is bound to one tenant");
}
