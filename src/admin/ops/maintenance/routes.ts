import { ok, type Response, refusal } from '../../control/response.js';
import { route } from '../../control/route.js';
import { NO_CLUSTER } from '../members/routes.js';
import { CHANGING_CLUSTER, VIEWING_CLUSTER } from '../route-kinds.js';
import {
  drain,
  drainSchema,
  type MaintenanceSource,
  nodeSchema,
  nodesReport,
  nodesSchema,
  rebalance,
  rebalanceSchema,
  undrain,
} from './commands.js';

/** Returns the routes for draining and rebalancing nodes. */
export function maintenanceRoutes(source: MaintenanceSource) {
  const inCluster = <T>(run: () => Response<T> | Promise<Response<T>>) =>
    source.self === undefined ? refusal(409, NO_CLUSTER) : run();
  return [
    route({
      ...VIEWING_CLUSTER,
      path: '/node/maintenance',
      summary: 'List the nodes with their drain phases',
      response: nodesSchema,
      handle: () => inCluster(async () => ok(await nodesReport(source))),
    }),
    route({
      ...CHANGING_CLUSTER,
      path: '/node/drain',
      summary: "Move a node's clients and leaderships to other nodes",
      body: drainSchema,
      response: nodeSchema,
      handle: ({ body }) => inCluster(() => drain(source, body)),
    }),
    route({
      ...CHANGING_CLUSTER,
      path: '/node/undrain',
      summary: 'Let a drained node serve again',
      body: drainSchema.pick({ node: true }),
      response: nodeSchema,
      handle: ({ body }) => inCluster(() => undrain(source, body.node)),
    }),
    route({
      ...CHANGING_CLUSTER,
      path: '/node/rebalance',
      summary: 'Disconnect clients from the nodes that have more than their share',
      body: drainSchema.pick({ clientsPerSecond: true }),
      response: rebalanceSchema,
      handle: ({ body }) => inCluster(() => rebalance(source, body.clientsPerSecond)),
    }),
  ];
}
