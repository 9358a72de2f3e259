import { z } from 'zod';
import { ShoalError } from '../base/errors.js';
import type { ReloadReport } from '../config/reload.js';
import { ok, refusal } from '../control/response.js';
import { route } from '../control/route.js';

export type Reload = () => Promise<ReloadReport>;

/** Returns the route behind `shoalmq reload`. */
export function reloadRoutes(reload: Reload) {
  return [
    route({
      method: 'POST',
      path: '/api/v1/config/reload',
      summary: 'Reload the configuration of the asked node',
      role: 'administrator',
      scope: 'cluster',
      response: z.object({
        applied: z.array(z.string()).describe('The changed keys that are now in force.'),
        needRestart: z
          .array(z.string())
          .describe('The changed keys that keep their old values until a restart.'),
      }),
      handle: async () => {
        try {
          return ok(await reload());
        } catch (error) {
          if (!(error instanceof ShoalError)) throw error;
          return refusal(409, `nothing has changed: ${error.message}. ${error.remedy}`);
        }
      },
    }),
  ];
}
