/**
 * Finds the sessions of bridges that were renamed or removed. Such a session goes on collecting, because its bridge may have
 * been taken out only for a while. It refuses no publisher when it is full.
 */
import { servesTenant } from '../../../broker/config/bridge-tenants.js';
import { BRIDGE_ID_PREFIX, type BridgeRow, type Leftover } from '../../../common/contract/bridges.js';
import { ownSessions } from '../clients/own-queues.js';
import { type ClusterAccess, RequestContext } from '../clients/request-context.js';

export type Owner = Pick<BridgeRow, 'tenant' | 'name' | 'durable'>;

/** Returns the sessions of bridges that belong to none of `rows`. Other sessions of the broker have a slash in their names. */
export async function findLeftovers(
  access: ClusterAccess,
  rows: readonly Owner[],
  tenant: string | undefined,
): Promise<Leftover[]> {
  const nameOf = ({ clientId }: { readonly clientId: string }) => clientId.slice(BRIDGE_ID_PREFIX.length);
  const sessions = await ownSessions(
    new RequestContext(access),
    { tenant, prefix: BRIDGE_ID_PREFIX },
    key =>
      !nameOf(key).includes('/') &&
      !rows.some(row => servesTenant(row, key.tenant) && row.name === nameOf(key) && row.durable !== false),
  );
  return sessions.map(one => ({
    tenant: one.tenant,
    name: nameOf(one),
    backlog: { messages: one.queuedMessages, bytes: one.queuedBytes, dropped: one.queueDropped },
  }));
}
