import { z } from 'zod';
import { ok } from '../../control/response.js';
import { route } from '../../control/route.js';
import { VIEWING_CLUSTER } from '../route-kinds.js';
import { HISTORY_SECONDS_MAX } from './history.js';
import type { Monitor } from './monitor.js';
import { historySchema, statsSchema } from './reports.js';

export function monitorRoutes(monitor: Monitor) {
  return [
    route({
      ...VIEWING_CLUSTER,
      path: '/api/v1/stats',
      summary: 'Get the present figures of the cluster and of each node; rates are per second',
      response: statsSchema,
      handle: async () => ok(await monitor.stats()),
    }),
    route({
      ...VIEWING_CLUSTER,
      path: '/api/v1/history',
      summary: "Get the cluster's figures for up to a week",
      query: z.object({ seconds: z.coerce.number().int().min(1).max(HISTORY_SECONDS_MAX).default(900) }),
      response: historySchema,
      handle: async ({ query }) => ok(await monitor.history(query.seconds)),
    }),
  ];
}
