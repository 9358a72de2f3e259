import type { Finding } from '../admin/finding.js';
import type { MaintenanceSource } from '../admin/maintenance-commands.js';
import type { Places } from '../admin/places.js';
import type { KvSource, Timers } from '../admin/ranges-commands.js';
import type { StatsSource } from '../admin/stats-service.js';
import type { Env } from '../base/env.js';
import type { Clients } from '../clients/clients.js';
import type { Traces } from '../monitor/trace.js';
import type { Records } from '../records/records.js';
import type { Route } from './api.js';
import { emqxBanRoutes } from './emqx/banned.js';
import { emqxClientRoutes } from './emqx/clients.js';
import { emqxPublishRoutes, emqxRetainerRoutes } from './emqx/messages.js';
import { emqxNodeRoutes } from './emqx/nodes.js';
import { emqxSubscriptionRoutes } from './emqx/subscriptions.js';
import type { Gate } from './io/gate.js';
import type { ApiKeys } from './io/keys.js';
import { withOpenApi } from './openapi.js';
import { ruleRoutes, userRoutes } from './routes/access.js';
import { banRoutes } from './routes/bans.js';
import { bridgeRoutes } from './routes/bridges.js';
import { clientRoutes } from './routes/clients.js';
import { type DashboardSource, dashboardRoutes } from './routes/dashboard.js';
import { keyRoutes } from './routes/keys.js';
import { kvRoutes } from './routes/kv.js';
import { maintenanceRoutes } from './routes/maintenance.js';
import { clusterRoutes, type Membership } from './routes/members.js';
import { messageRoutes } from './routes/messages.js';
import { monitorRoutes } from './routes/monitor.js';
import { placeRoutes } from './routes/places.js';
import { recordRoutes } from './routes/records.js';
import { type Reload, reloadRoutes } from './routes/reload.js';
import { type ServiceControl, serviceRoutes } from './routes/services.js';
import { sessionRoutes } from './routes/session.js';
import { type TenantSources, tenantRoutes } from './routes/tenants.js';
import { traceRoutes } from './routes/trace.js';

/** The interfaces through which the routes reach the node. node/api-sources.ts provides them. */
export interface ApiSources {
  readonly version: string;
  readonly env: Env;
  readonly timers: Timers;
  readonly gate: Gate;
  readonly keys: ApiKeys;
  readonly records: Records;
  readonly usesStoredRules: () => boolean;
  readonly dashboard: DashboardSource;
  readonly stats: StatsSource;
  readonly usage: TenantSources['usage'];
  readonly traces: Traces;
  /** Undefined on a standalone node. */
  readonly cluster: (Membership & ServiceControl) | undefined;
  /** Returns the doctor's findings about everything but the membership. */
  readonly self: { readonly id: number; readonly name: string };
  readonly examine: () => Promise<readonly Finding[]>;
  readonly clients: Clients;
  readonly maintenance: MaintenanceSource;
  readonly reload: Reload;
  readonly places: Places;
  /** The stores of each group by group name, including the default group ''. */
  readonly groups: ReadonlyMap<string, KvSource>;
}

/** Returns all routes of the administration port. */
export function routeTable(sources: ApiSources): readonly Route[] {
  const routes = [
    ...clusterRoutes(sources.cluster, sources.examine, sources.self),
    ...serviceRoutes(sources.cluster),
    ...maintenanceRoutes(sources.maintenance),
    ...reloadRoutes(sources.reload),
    ...kvRoutes(sources),
    ...placeRoutes(sources.places),
    ...clientRoutes(sources.clients),
    ...messageRoutes(sources.clients),
    ...monitorRoutes(sources.stats),
    ...bridgeRoutes(sources),
    ...traceRoutes(sources.traces),
    ...sessionRoutes(sources.gate, sources.env),
    ...dashboardRoutes(sources.dashboard),
    ...keyRoutes(sources.keys, sources.env),
    ...tenantRoutes(sources),
    ...banRoutes(sources),
    ...userRoutes(sources),
    ...ruleRoutes(sources),
    ...recordRoutes(sources.records),
    ...emqxClientRoutes(sources.clients),
    ...emqxSubscriptionRoutes(sources.clients),
    ...emqxPublishRoutes(sources.clients, sources.env),
    ...emqxRetainerRoutes(sources.clients),
    ...emqxBanRoutes(sources),
    ...emqxNodeRoutes(sources.stats),
  ];
  return withOpenApi(routes, sources.version);
}
