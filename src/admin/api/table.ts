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
 * | body-shape.ts | bounds the values and the nesting of a body before it is parsed |
 * | audit.ts | the log line for each change and each forbidden request |
 * | io/sign-on.ts, sign-on-rules.ts | single sign-on by OpenID Connect; the rules from claims to rights |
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
 * - A handler reads and publishes within the denials for all tenants, unless it passes `scopeOf(request)` of an operator.
 * - A handler refuses bad input with a status and a sentence that says what it expected. Status 500 is always a bug.
 * - Building the table calls none of the interfaces, so the table can be listed without a node.
 * - A node loads fastify and the table at the port's first request, so an unused API costs one listening socket.
 */

import type { FeatureContext } from '../control/control.js';
import type { Route } from '../control/route.js';
import type { Setting } from '../control/setting.js';
import { archiveFeature } from '../ops/archive/feature.js';
import { clientsFeature } from '../ops/clients/feature.js';
import { monitorFeature } from '../ops/monitor/feature.js';
import { featureRoutes } from '../ops/ops.js';
import { queuesFeature } from '../ops/queues/feature.js';
import { recordsFeature } from '../ops/records/feature.js';
import { lockRoute } from '../ops/setup/lock-route.js';
import { setupRoutes } from '../ops/setup/routes.js';
import { type DashboardSource, dashboardRoutes } from './dashboard-routes.js';
import { emqxBanRoutes } from './emqx/banned.js';
import { emqxClientRoutes } from './emqx/clients.js';
import { emqxDelayedRoutes } from './emqx/delayed.js';
import { emqxPublishRoutes, emqxRetainerRoutes } from './emqx/messages.js';
import { emqxNodeRoutes } from './emqx/nodes.js';
import { emqxQueueRoutes } from './emqx/queues.js';
import { emqxSubscriptionRoutes } from './emqx/subscriptions.js';
import type { Gate } from './io/gate.js';
import type { SignOn } from './io/sign-on.js';
import { openApiRoute } from './openapi.js';
import { type Reload, reloadRoutes } from './reload-routes.js';
import { sessionRoutes, signOnRoutes } from './session-routes.js';

/** The interfaces through which the routes reach the node. node/api-sources.ts provides them. */
export interface ApiSources {
  readonly version: string;
  readonly context: FeatureContext;
  readonly gate: Gate;
  readonly signOn: SignOn;
  readonly dashboard: DashboardSource;
  readonly reload: Reload;
}

/** Returns all routes of the administration port. */
export async function routeTable(sources: ApiSources) {
  const { env, use } = sources.context;
  const { clients } = use(clientsFeature);
  const ofFeatures = await featureRoutes(sources.context);
  const routes = [
    ...ofFeatures,
    ...setupRoutes([...new Set(ofFeatures.flatMap(({ setting }) => (setting as Setting) ?? []))]),
    lockRoute(sources.context),
    ...reloadRoutes(sources.reload, use(archiveFeature)),
    ...sessionRoutes(sources.gate, env, sources.signOn),
    ...signOnRoutes(sources.signOn),
    ...dashboardRoutes(sources.dashboard),
    ...emqxClientRoutes(clients),
    ...emqxSubscriptionRoutes(clients),
    ...emqxPublishRoutes(clients, env),
    ...emqxRetainerRoutes(clients),
    ...emqxDelayedRoutes(clients, sources.context),
    ...emqxBanRoutes({ env, records: use(recordsFeature).records }),
    ...emqxQueueRoutes(use(queuesFeature)),
    ...emqxNodeRoutes(use(monitorFeature)),
    openApiRoute((): readonly Route[] => routes, sources.version),
  ];
  return routes;
}
