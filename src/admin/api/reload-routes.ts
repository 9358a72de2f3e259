import { z } from 'zod';
import type { ReloadReport } from '../../broker/config/reload.js';
import { ShoalError } from '../../common/base/errors.js';
import { ok, refusal } from '../control/response.js';
import { route } from '../control/route.js';
import type { Archive } from '../ops/archive/feature.js';
import { settleLimits } from '../ops/archive/unconfirmed-limits.js';
import { CHANGING_CLUSTER } from '../ops/route-kinds.js';

export type Reload = () => Promise<ReloadReport>;

/** Returns the route behind `shoalmq reload`. */
export function reloadRoutes(reload: Reload, archive: Archive) {
  return [
    route({
      ...CHANGING_CLUSTER,
      path: '/api/v1/config/reload',
      summary: 'Reload the configuration of the asked node',
      query: z.object({
        force: z
          .stringbool()
          .default(false)
          .describe('Accept that lower limits of the archive delete messages.'),
      }),
      response: z.object({
        applied: z.array(z.string()).describe('The changed keys that are now in force.'),
        needRestart: z
          .array(z.string())
          .describe('The changed keys that keep their old values until a restart.'),
        archiveLosses: z
          .array(z.object({ tenant: z.string(), messages: z.number(), isComplete: z.boolean() }))
          .optional()
          .describe(
            "The messages beyond lower limits of this node's archive. With `force`, they are deleted. Otherwise these tenants keep their earlier limits.",
          ),
      }),
      handle: async ({ query }) => {
        try {
          const report = await reload();
          const archiveLosses = await settleLimits(archive, query.force);
          return ok({ ...report, ...(archiveLosses.length > 0 && { archiveLosses }) });
        } catch (error) {
          if (!(error instanceof ShoalError)) throw error;
          return refusal(409, `nothing has changed: ${error.message}. ${error.remedy}`);
        }
      },
    }),
  ];
}
