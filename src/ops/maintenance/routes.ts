import { z } from 'zod';
import { ok, type Response, refusal } from '../../control/response.js';
import { route } from '../../control/route.js';
import { NO_CLUSTER } from '../members/routes.js';
import {
  drain,
  type MaintenanceSource,
  nodeSchema,
  nodesReport,
  nodesSchema,
  rebalance,
  rebalanceSchema,
  undrain,
} from './commands.js';

const SECONDS_MAX = 3_600;
const RATE_MAX = 1_000_000;

const node = z.string().optional().describe('The name or id of a node. The default is the asked node.');
const clientsPerSecond = z.int().min(1).max(RATE_MAX);

/** Returns the routes for draining and rebalancing nodes. */
export function maintenanceRoutes(source: MaintenanceSource) {
  const inCluster = <T>(run: () => Response<T> | Promise<Response<T>>) =>
    source.self === undefined ? refusal(409, NO_CLUSTER) : run();
  const change = { method: 'POST', role: 'administrator', scope: 'cluster' } as const;
  return [
    route({
      method: 'GET',
      path: '/node/maintenance',
      summary: 'List the nodes with their drain phases',
      role: 'viewer',
      scope: 'cluster',
      response: nodesSchema,
      handle: () => inCluster(async () => ok(await nodesReport(source))),
    }),
    route({
      ...change,
      path: '/node/drain',
      summary: "Move a node's clients and leaderships to other nodes",
      body: z.object({
        node,
        clientsPerSecond,
        noticeSeconds: z.number().min(0).max(SECONDS_MAX).default(0),
        forGood: z.boolean().default(false),
        forced: z.boolean().default(false),
      }),
      response: nodeSchema,
      handle: ({ body }) => inCluster(() => drain(source, body)),
    }),
    route({
      ...change,
      path: '/node/undrain',
      summary: 'Let a drained node serve again',
      body: z.object({ node }),
      response: nodeSchema,
      handle: ({ body }) => inCluster(() => undrain(source, body.node)),
    }),
    route({
      ...change,
      path: '/node/rebalance',
      summary: 'Disconnect clients from the nodes that have more than their share',
      body: z.object({ clientsPerSecond }),
      response: rebalanceSchema,
      handle: ({ body }) => inCluster(() => rebalance(source, body.clientsPerSecond)),
    }),
  ];
}
