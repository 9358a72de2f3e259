import pMap from 'p-map';
import { type Client, type Clients, ClientsError, PAGE_ITEMS_MAX } from '../../../common/clients/clients.js';
import { type ClientKey, compareClients } from '../../../common/clients/scan.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { clientsOf } from '../clients/listing.js';
import { type ClusterAccess, RequestContext } from '../clients/request-context.js';

/** Returns the sessions of bridges in one tenant or in all. @throws ClientsError, also if a node does not answer. */
export async function allBridgeSessions(
  clients: Pick<Clients, 'list'>,
  names: readonly string[],
  tenant?: string,
  mustBeComplete = true,
): Promise<Client[]> {
  const clientIds = names.map(name => BRIDGE_ID_PREFIX + name);
  const sessions: Client[] = [];
  if (names.length === 0) return sessions;
  let cursor: string | undefined;
  do {
    const page = await clients.list({ tenant, clientIds, limit: PAGE_ITEMS_MAX, cursor, mustBeComplete });
    sessions.push(...page.items);
    cursor = page.cursor;
  } while (cursor !== undefined);
  return sessions;
}

/** Returns those of the sessions that can be read now. */
export function bridgeSessions(
  clients: Pick<Clients, 'list'>,
  names: readonly string[],
  tenant?: string,
): Promise<Client[]> {
  return allBridgeSessions(clients, names, tenant, false).catch(error => {
    if (error instanceof ClientsError) return [];
    throw error;
  });
}

/** Like `bridgeSessions` for sessions whose names are known, which saves the search through all tenants. */
export function sessionsAt(access: ClusterAccess, keys: readonly ClientKey[]): Promise<Client[]> {
  return clientsOf(new RequestContext(access), keys.toSorted(compareClients));
}

/** This many sessions are ended at once. */
const BATCH = 64;

/** Ends the session of a bridge in one tenant, or those in all. @throws ClientsError. */
export async function endBridgeSessions(
  clients: Clients,
  name: string,
  tenant: string | undefined,
): Promise<void> {
  const sessions =
    tenant === undefined
      ? await allBridgeSessions(clients, [name])
      : [{ tenant, clientId: BRIDGE_ID_PREFIX + name }];
  const unlessGone = (error: unknown) => {
    if (!(error instanceof ClientsError) || error.kind !== 'not-found') throw error;
  };
  await pMap(sessions, ({ tenant, clientId }) => clients.endSession({ tenant, clientId }).catch(unlessGone), {
    concurrency: BATCH,
  });
}
