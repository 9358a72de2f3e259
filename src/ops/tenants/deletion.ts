import { type Clients, ClientsError } from '../../clients/clients.js';
import { queueKey } from '../../contract/queues.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import {
  RULE_LIST,
  tenantError,
  UNMATCHED_DENIAL,
  UNMATCHED_PERMISSION,
  USER,
} from '../../records/access.js';
import { BAN, banIdPrefix } from '../../records/bans.js';
import { BRIDGE, type BridgeRecord } from '../../records/definitions.js';
import { prefixOf, type Records } from '../../records/records.js';
import { TENANT } from '../../records/tenants.js';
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

/** Deletes the tenant's API keys, queues, stored bridges, users, access rules, bans and rules for overdue devices. */
async function deleteAccess({ records, keys }: DeletionSources, tenant: string): Promise<void> {
  for (const key of keys.stored()) if (key.tenant === tenant) await keys.delete(key.name);
  for (const queue of [...records.list(QUEUE, `${tenant}/`)])
    if (queue.tenant === tenant) await records.update(QUEUE, queueKey(queue), () => undefined);
  const isOwn = (bridge: BridgeRecord | undefined) =>
    !bridge?.settings.allTenants && (bridge?.settings.tenant ?? DEFAULT_TENANT) === tenant;
  for (const name of storedBridgeNames(records))
    await records.update(BRIDGE, name, bridge => (isOwn(bridge) ? undefined : bridge));
  const prefixes = [
    prefixOf(BAN) + banIdPrefix(tenant),
    prefixOf(OVERDUE_RULE) + ruleId({ tenant, prefix: '' }),
  ];
  if (tenantError(tenant) === undefined)
    prefixes.push(...[USER, RULE_LIST].map(kind => `${prefixOf(kind)}${tenant}/`));
  const found = prefixes.flatMap(prefix => [...records.keys(prefix)]);
  for (let at = 0; at < found.length; at += BATCH)
    await Promise.all(found.slice(at, at + BATCH).map(key => records.updateText(key, () => undefined)));
  for (const kind of [UNMATCHED_PERMISSION, UNMATCHED_DENIAL])
    await records.update(kind, tenant, () => undefined);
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
