/**
 * Component `ops` holds the features for operators, one in each folder. control/control.ts defines a feature.
 *
 * | file in a folder | contents |
 * | --- | --- |
 * | feature.ts | the definition, and the feature's part in the main thread |
 * | thread.ts | its part in each mqtt thread, which thread-features.ts lists |
 * | thread-messages.ts | the messages between the two, if thread.ts has imports that other threads should not load |
 * | routes.ts | its routes of the HTTP API |
 * | metrics.ts | its metrics, besides the counters of the threads (base/metrics.ts) |
 *
 * The other files of a folder hold reports as plain data, the findings about them, and commands. They take narrow
 * interfaces instead of a node, so tests need no process, and a simulation can be operated like a real cluster.
 *
 * Invariants
 * - Reports are plain data that JSON carries unchanged. Scripts rely on their fields, so fields are never renamed.
 * - A report about several nodes names those that did not answer.
 * - A command refuses bad input with a status and a sentence that says what it expected. It never throws for user input.
 * - Nodes of the previous release ask the same questions during an upgrade, so the names of services, questions and
 *   channels stay.
 *
 * To add a feature, follow `bridges`, which has every part, or `health`, which is small:
 *
 * 1. Define it in feature.ts with `feature({ name, start, routes, metrics, findings })`, and add it to the list below. `start`
 *    returns its part in the main thread, which may have the hooks `open`, `reload`, `stop` and `close`. Its findings appear in
 *    `shoalmq status`, the doctor, the alarms and the dashboard.
 * 2. To query all nodes, declare a request with its schemas and its handler. `nodes.channel` carries one-way messages instead,
 *    once and in order.
 *
 *        const { count } = nodes.serve('widgets', {
 *          count: nodeRequest({ request: NOTHING, response: z.number(), handle: () => widgets.size }),
 *        });
 *        const { responses, silent, lost } = await count.requestAll({});
 *
 * 3. Declare the messages for its part in the mqtt threads with `threadMessage`. `threads.publish` sends state that a restarted
 *    thread gets again, `threads.request` calls one thread, and `threads.onReport` listens.
 * 4. Add its command to cli/command-line.ts, and its page to dashboard/shell.tsx. Both get their types from its routes.
 */

import type { Feature, FeatureContext } from '../control/control.js';
import { accessFeature } from './access/feature.js';
import { archiveFeature } from './archive/feature.js';
import { backupsFeature } from './backups/feature.js';
import { bridgesFeature } from './bridges/feature.js';
import { clientsFeature } from './clients/feature.js';
import { clockFeature } from './clock/feature.js';
import { deadLettersFeature } from './dead-letters/feature.js';
import { definitionsFeature } from './definitions/feature.js';
import { devicesFeature } from './devices/feature.js';
import { eventsFeature } from './events/feature.js';
import { healthFeature } from './health/feature.js';
import { lagFeature } from './lag/feature.js';
import { maintenanceFeature } from './maintenance/feature.js';
import { mapFeature } from './map/feature.js';
import { membersFeature } from './members/feature.js';
import { monitorFeature } from './monitor/feature.js';
import { overdueFeature } from './overdue/feature.js';
import { placesFeature } from './places/feature.js';
import { queuesFeature } from './queues/feature.js';
import { recordsFeature } from './records/feature.js';
import { refusalsFeature } from './refusals/feature.js';
import { requestsFeature } from './requests/feature.js';
import { serversFeature } from './servers/feature.js';
import { servingFeature } from './serving/feature.js';
import { storageFeature } from './storage/feature.js';
import { tenantsFeature } from './tenants/feature.js';
import { ticketsFeature } from './tickets/feature.js';
import { tracesFeature } from './traces/feature.js';

/**
 * The features in the order in which they start and open, and in which their findings are shown. Records and places come
 * before bridges, because a bridge needs no listener, and must find its tenant suspended or moved.
 */
export const FEATURES = [
  healthFeature,
  membersFeature,
  clockFeature,
  servingFeature,
  maintenanceFeature,
  recordsFeature,
  storageFeature,
  mapFeature,
  backupsFeature,
  placesFeature,
  devicesFeature,
  clientsFeature,
  requestsFeature,
  accessFeature,
  tenantsFeature,
  queuesFeature,
  bridgesFeature,
  lagFeature,
  definitionsFeature,
  deadLettersFeature,
  eventsFeature,
  overdueFeature,
  serversFeature,
  monitorFeature,
  archiveFeature,
  tracesFeature,
  refusalsFeature,
  ticketsFeature,
] as const;

type RouteOf<One> = One extends Feature<infer _, infer Routes> ? Routes[number] : never;

/** Loads the routes of all features. */
export async function featureRoutes(context: FeatureContext): Promise<RouteOf<(typeof FEATURES)[number]>[]> {
  const lists = FEATURES.map(async (one: Feature) => (await one.routes?.(context.use(one), context)) ?? []);
  return (await Promise.all(lists)).flat() as never;
}
