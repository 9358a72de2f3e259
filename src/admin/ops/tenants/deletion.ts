import pMap from 'p-map';
import {
  RULE_LIST,
  tenantError,
  UNMATCHED_DENIAL,
  UNMATCHED_PERMISSION,
  USER,
} from '../../../broker/records/access.js';
import { BAN, banIdPrefix } from '../../../broker/records/bans.js';
import { BRIDGE } from '../../../broker/records/definitions.js';
import { prefixOf, type RecordKind, type Records } from '../../../broker/records/records.js';
import { TENANT } from '../../../broker/records/tenants.js';
import { type Clients, ClientsError } from '../../../common/clients/clients.js';
import { queueKey } from '../../../common/contract/queues.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import type { ApiKeys } from '../access/keys.js';
import { storedBridgeNames } from '../definitions/stored.js';
import { OVERDUE_RULE, ruleId } from '../overdue/record.js';
import { QUEUE } from '../queues/record.js';
import type { Timers } from '../storage/ranges-commands.js';

export interface DeletionSources {
  readonly records: Records;
  readonly clients: Clients;
  readonly keys: ApiKeys;
  readonly timers: Timers;
}

/** A change of a tenant's state is in effect on all nodes after this time. */
const SETTLE_MS = 2_000;
/** This many sessions or records are deleted at once. */
const BATCH = 64;
/** A pass may miss a client that is just disconnecting, or the retained will of a session that it has ended. */
const PASSES_MAX = 10;
const PASS_PAUSE_MS = 300;

/**
 * Deletes all data of a tenant whose state is `deleting`, and then its record. That state keeps the tenant's clients
 * out, so a deletion that fails can be repeated, on any node.
 *
 * @throws ClientsError or RecordsError.
 */
export async function deleteTenant(sources: DeletionSources, tenant: string): Promise<void> {
  const { records, clients, timers } = sources;
  await deleteAccess(sources, tenant);
  await timers.sleep(SETTLE_MS);
  // Until now, another node may have accepted one of the tenant's keys, and stored a user or a rule with it.
  await deleteAccess(sources, tenant);
  for (let pass = 1; (await deleteStored(clients, tenant)) > 0; pass++) {
    if (pass === PASSES_MAX)
      throw new ClientsError('conflict', 'the tenant keeps getting new data; do all nodes run this release?');
    await timers.sleep(PASS_PAUSE_MS);
  }
  await records.update(TENANT, tenant, () => undefined);
}

/** Returns the names of a tenant's API keys, queues and stored bridges, and the keys of its other records. */
export function recordsOf({ records, keys }: DeletionSources, tenant: string) {
  const own = (all: Iterable<{ readonly tenant?: string | undefined; readonly name: string }>) =>
    [...all].flatMap(one => (one.tenant === tenant ? one.name : []));
  const ofAccess = (kind: RecordKind<unknown>) =>
    tenantError(tenant) ? [] : [...records.keys(`${prefixOf(kind)}${tenant}/`)];
  return {
    apiKeys: own(keys.stored()),
    queues: own(records.list(QUEUE, `${tenant}/`)),
    bridges: storedBridgeNames(records).filter(name => {
      const { allTenants, tenant: stated = DEFAULT_TENANT } = records.get(BRIDGE, name)?.settings ?? {};
      return !allTenants && stated === tenant;
    }),
    bans: [...records.keys(prefixOf(BAN) + banIdPrefix(tenant))],
    overdueRules: [...records.keys(prefixOf(OVERDUE_RULE) + ruleId({ tenant, prefix: '' }))],
    users: ofAccess(USER),
    lists: ofAccess(RULE_LIST),
  };
}

async function deleteAccess(sources: DeletionSources, tenant: string): Promise<void> {
  const { apiKeys, queues, bridges, ...others } = recordsOf(sources, tenant);
  for (const name of apiKeys) await sources.keys.delete(name);
  const named = [
    ...queues.map(name => prefixOf(QUEUE) + queueKey({ tenant, name })),
    ...bridges.map(name => prefixOf(BRIDGE) + name),
  ];
  const marks = [UNMATCHED_PERMISSION, UNMATCHED_DENIAL].map(kind => prefixOf(kind) + tenant);
  for (const keys of [named, ...Object.values(others), marks])
    await pMap(keys, key => sources.records.updateText(key, () => undefined), { concurrency: BATCH });
}

/** Deletes the tenant's sessions, delayed messages and retained messages, and returns how many it found. */
async function deleteStored(clients: Clients, tenant: string): Promise<number> {
  const sessions = await endSessions(clients, tenant);
  return sessions + (await clients.deleteDelayed({ tenant })) + (await clients.clearRetained({ tenant }));
}

/** Ends the tenant's sessions, and returns how many it found. */
async function endSessions(clients: Clients, tenant: string): Promise<number> {
  const skipChanged = (error: unknown) => {
    if (!(error instanceof ClientsError) || error.kind === 'unavailable') throw error;
  };
  let count = 0;
  let cursor: string | undefined;
  do {
    // A node that does not answer may hold sessions which no other node has.
    const page = await clients.list({ tenant, limit: BATCH, cursor, mustBeComplete: true });
    await Promise.all(
      page.items.map(({ clientId }) => clients.endSession({ tenant, clientId }).catch(skipChanged)),
    );
    count += page.items.length;
    cursor = page.cursor;
  } while (cursor !== undefined);
  return count;
}
