import type { ConnectionStamp } from '../../../common/contract/fence.js';
import { recipientOf } from '../../../common/contract/inbox-push.js';
import type { Identity } from '../../../common/plugin/plugin.js';
import type { DeduplicationIds } from '../message/deduplication-ids.js';

/** Returns the stamp by which the effects of a new connection are ordered (contract/fence.ts). */
export function stampOf(
  { tenant, clientId }: Identity,
  connectedMs: number,
  ids: DeduplicationIds,
): ConnectionStamp {
  return { connectedMs, client: recipientOf(tenant, clientId), nonce: ids.next() & 0x3fff_ffff };
}
