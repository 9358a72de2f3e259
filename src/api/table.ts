/**
 * Component `api` is the HTTP API on the administration port. One table of routes defines it: the server, the access
 * checks and the OpenAPI document all derive from that table.
 *
 * | files | contents |
 * | --- | --- |
 * | table.ts | the table, which joins the routes of all features (`ops/`) with those of this folder |
 * | emqx/ | the routes under /api/v5, for programs that were written for EMQX |
 * | calls.ts | the types of all calls, which the commands and the dashboard take from the table |
 * | openapi.ts | generates the OpenAPI document |
 * | audit.ts | the log line for each change and each forbidden request |
 * | io/ | the fastify application; login links and sessions (io/gate.ts); the token and the client of the commands |
 *
 * control/route.ts defines a route, and control/invoke.ts checks rights and schemas before a handler runs.
 * A feature exports a function that takes the interfaces it needs and returns its routes. New routes go under /api/v1.
 * The routes without that prefix are older, and the commands of earlier releases call them.
 *
 * Invariants
 * - A handler runs only for a caller whose role and tenant permit it, and only with input that fits its schemas.
 * - A handler that changes something runs for a stored key only after the key was read from the cluster's map, unless
 *   `auth.staleRecords` waives that.
 * - A handler with the scope `tenant` shows and changes nothing outside `request.tenant` if that is defined.
 * - A handler refuses bad input with a status and a sentence that says what it expected. Status 500 is always a bug.
 * - Building the table calls none of the interfaces, so the table can be listed without a node.
 * - A node loads fastify and the table at the port's first request, so an unused API costs one listening socket.
 */

import type { Env } from '../base/env.js';
import type { Clients } from '../clients/clients.js';
import type { Traces } from '../contract/trace.js';
import type { Finding } from '../control/finding.js';
import type { Route } from '../control/route.js';
import { banRoutes } from '../ops/access/ban-routes.js';
import { keyRoutes } from '../ops/access/key-routes.js';
import type { ApiKeys } from '../ops/access/keys.js';
import { type AccessSources, ruleRoutes, userRoutes } from '../ops/access/routes.js';
import { bridgeRoutes } from '../ops/bridges/routes.js';
import { messageRoutes } from '../ops/clients/message-routes.js';
import { clientRoutes } from '../ops/clients/routes.js';
import type { MaintenanceSource } from '../ops/maintenance/commands.js';
import { maintenanceRoutes } from '../ops/maintenance/routes.js';
import { clusterRoutes, type Membership } from '../ops/members/routes.js';
import { type ServiceControl, serviceRoutes } from '../ops/members/service-routes.js';
import { monitorRoutes } from '../ops/monitor/routes.js';
import type { StatsSource } from '../ops/monitor/stats-service.js';
import type { Places } from '../ops/places/places.js';
import { placeRoutes } from '../ops/places/routes.js';
import { recordRoutes } from '../ops/records/routes.js';
import type { KvSource, Timers } from '../ops/storage/ranges-commands.js';
import { kvRoutes } from '../ops/storage/routes.js';
import { type TenantSources, tenantRoutes } from '../ops/tenants/routes.js';
import { traceRoutes } from '../ops/traces/routes.js';
import type { Records } from '../records/records.js';
import { type DashboardSource, dashboardRoutes } from './dashboard-routes.js';
import { emqxBanRoutes } from './emqx/banned.js';
import { emqxClientRoutes } from './emqx/clients.js';
import { emqxPublishRoutes, emqxRetainerRoutes } from './emqx/messages.js';
import { emqxNodeRoutes } from './emqx/nodes.js';
import { emqxSubscriptionRoutes } from './emqx/subscriptions.js';
import type { Gate } from './io/gate.js';
import { openApiRoute } from './openapi.js';
import { type Reload, reloadRoutes } from './reload-routes.js';
import { sessionRoutes } from './session-routes.js';

/** The interfaces through which the routes reach the node. node/api-sources.ts provides them. */
export interface ApiSources {
  readonly version: string;
  readonly env: Env;
  readonly timers: Timers;
  readonly gate: Gate;
  readonly keys: ApiKeys;
  readonly records: Records;
  readonly unusedLink: AccessSources['unusedLink'];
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
export function routeTable(sources: ApiSources) {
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
    openApiRoute((): readonly Route[] => routes, sources.version),
  ];
  return routes;
}
