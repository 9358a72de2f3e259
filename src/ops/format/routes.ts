import { z } from 'zod';
import { ok, refusal } from '../../control/response.js';
import { route } from '../../control/route.js';
import { RANGE_VERSION } from '../../kv/replicated/records.js';
import type { StorageFormat } from './feature.js';

const response = z.object({
  level: z.number().describe("The lowest version of the node's ranges."),
  newestLevel: z.number().describe('The highest version that this release supports.'),
});

const IN_CLUSTER =
  'a cluster switches its format by itself when all its nodes are upgraded; "shoalmq kv balancers" shows whether the balancer "upgrade" is stopped';
const REMEDY = 'see "shoalmq status" for the cause, and try again';

export function formatRoutes(format: StorageFormat) {
  return [
    route({
      method: 'GET',
      path: '/api/v1/storage/format',
      summary: 'Get the storage format of a node without a cluster',
      role: 'viewer',
      scope: 'cluster',
      response,
      handle: async () => {
        if (!format.isLone) return refusal(409, IN_CLUSTER);
        const level = await format.version();
        if (level === undefined) return refusal(503, `a store does not answer; ${REMEDY}`);
        return ok({ level, newestLevel: RANGE_VERSION });
      },
    }),
    route({
      method: 'POST',
      path: '/api/v1/storage/upgrade',
      summary: 'Switch a node without a cluster to the newest storage format; there is no way back',
      role: 'administrator',
      scope: 'cluster',
      response,
      handle: async () => {
        if (!format.isLone) return refusal(409, IN_CLUSTER);
        if (await format.raise()) return ok({ level: RANGE_VERSION, newestLevel: RANGE_VERSION });
        return refusal(503, `the switch has begun, but some ranges have not switched yet; ${REMEDY}`);
      },
    }),
  ];
}
