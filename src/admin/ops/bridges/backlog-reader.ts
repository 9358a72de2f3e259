import { AMOUNT, areSameStatistics, type Statistics } from '../../../broker/tenants/tenants.js';
import type { Client } from '../../../common/clients/clients.js';
import type { ClientKey } from '../../../common/clients/scan.js';
import { BRIDGE_ID_PREFIX, type BridgeStatus } from '../../../common/contract/bridges.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';

export interface BacklogReaderOptions {
  /** Returns the usage of each tenant in the whole cluster. */
  usage(): Iterable<readonly [tenant: string, Statistics]>;
  /** Returns those of the sessions that can be read now. */
  read(keys: readonly ClientKey[]): Promise<Client[]>;
}

/** The sessions of one tenant, which were empty when it had this usage. */
interface Reading {
  readonly usage: Statistics;
  readonly sessions: readonly Client[];
}

/**
 * Reads the sessions of the running bridges for the metrics and the alarms, every few seconds. A sink for all tenants has a
 * session in each tenant, which is read again only if it had messages, or if the tenant's usage has changed.
 */
export class BacklogReader {
  private readonly options: BacklogReaderOptions;
  private readings = new Map<string, Reading>();

  constructor(options: BacklogReaderOptions) {
    this.options = options;
  }

  async read(bridges: readonly Pick<BridgeStatus, 'name' | 'tenant' | 'durable'>[]): Promise<Client[]> {
    const keys = bridges
      .filter(({ durable }) => durable !== false)
      .map(({ name, tenant }) => ({ tenant, clientId: BRIDGE_ID_PREFIX + name }));
    const commonIds = keys.flatMap(({ tenant, clientId }) => (tenant === ALL_TENANTS ? clientId : []));
    const [readings, changed] = [new Map<string, Reading>(), new Map<string, Statistics>()];
    for (const [tenant, usage] of commonIds.length === 0 ? [] : this.options.usage()) {
      const last = this.readings.get(tenant);
      if (last !== undefined && isCurrent(last, usage, commonIds)) readings.set(tenant, last);
      else if (usage[AMOUNT.PERSISTENT_SESSIONS]) changed.set(tenant, usage);
    }
    const unchanged = [...readings.values()].flatMap(({ sessions }) => sessions);
    const fresh = await this.options.read([
      ...keys.filter(({ tenant }) => tenant !== ALL_TENANTS),
      ...[...changed.keys()].flatMap(tenant => commonIds.map(clientId => ({ tenant, clientId }))),
    ]);
    const common = fresh.filter(({ clientId }) => commonIds.includes(clientId));
    for (const [tenant, sessions] of Map.groupBy(common, ({ tenant }) => tenant)) {
      if (sessions.every(({ queuedMessages }) => queuedMessages === 0))
        readings.set(tenant, { usage: changed.get(tenant)!, sessions });
    }
    this.readings = readings;
    return [...unchanged, ...fresh];
  }
}

function isCurrent({ usage, sessions }: Reading, present: Statistics, clientIds: readonly string[]): boolean {
  return (
    areSameStatistics(usage, present) &&
    sessions.length === clientIds.length &&
    sessions.every(({ clientId }) => clientIds.includes(clientId))
  );
}
