import { z } from 'zod';
import { ok } from '../../control/answer.js';
import { route } from '../../control/route.js';
import { HISTORY_SECONDS_MAX } from './history.js';
import { eachFigure } from './meter.js';
import type { Monitor } from './monitor.js';

const VIEWING = { method: 'GET', role: 'viewer', scope: 'cluster' } as const;

const missing = z.array(z.string()).describe('The names of the nodes that did not answer.');
const figures = z.object(eachFigure(() => z.number()));

const listenerDetails = z
  .object({
    host: z.string().describe('The bound address, or the file of a Unix socket.'),
    tenant: z.string().optional(),
    connections: z.number(),
    connectionsMax: z.number().optional(),
    refused: z.number().describe('The connections above the limit of the listener or of the node.'),
    logins: z.array(z.string()).describe('The kinds of its sources of logins.'),
    rights: z.array(z.string()).describe('The kinds of its sources of access rules.'),
    anonymous: z.boolean(),
  })
  .describe('Nodes of release 0.3 leave it out.');

const stats = z.object({
  atMs: z.number(),
  total: figures.extend({
    offlineSessions: z.number(),
    queuedMessages: z.number(),
    retainedMessages: z.number(),
    dropped: z
      .record(z.string(), z.number())
      .describe('The dropped messages since the nodes started, by reason.'),
  }),
  nodes: z.array(
    figures.extend({
      name: z.string(),
      isSelf: z.boolean(),
      version: z.string(),
      uptimeMs: z.number(),
      utilization: z.number().describe('The share of time for which the busiest thread works, from 0 to 1.'),
      residentBytes: z.number(),
      listeners: z.array(
        z.object({
          name: z.string(),
          kind: z.string(),
          port: z.number(),
          path: z.string().optional(),
          details: listenerDetails.optional(),
        }),
      ),
    }),
  ),
  missing,
});

const history = z.object({
  atMs: z.array(z.number()).describe('The beginning of each step.'),
  series: z.object(eachFigure(() => z.array(z.number().nullable()))),
  missing,
});

export function monitorRoutes(monitor: Monitor) {
  return [
    route({
      ...VIEWING,
      path: '/api/v1/stats',
      summary: 'Get the present figures of the cluster and of each node; rates are per second',
      response: stats,
      handle: async () => ok(await monitor.stats()),
    }),
    route({
      ...VIEWING,
      path: '/api/v1/history',
      summary: "Get the cluster's figures for up to a day",
      query: z.object({ seconds: z.coerce.number().int().min(1).max(HISTORY_SECONDS_MAX).default(900) }),
      response: history,
      handle: async ({ query }) => ok(await monitor.history(query.seconds)),
    }),
  ];
}
