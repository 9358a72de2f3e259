import { z } from 'zod';
import { NO_CONTENT, route } from '../../control/route.js';
import type { Records } from '../../records/records.js';

/** Returns the route through which `shoalmq restore` and `import` add the records of a backup. */
export function recordRoutes(records: Records) {
  return [
    route({
      method: 'POST',
      path: '/api/v1/records/import',
      summary: 'Add a record of a backup, such as a key or a ban, unless it exists',
      role: 'administrator',
      scope: 'cluster',
      body: z.object({
        key: z.string(),
        value: z.string().describe('The record as the backup has it, in Base64.'),
      }),
      handle: async ({ body: { key, value } }) => {
        await records.updateText(key, present => present ?? Buffer.from(value, 'base64').toString());
        return NO_CONTENT;
      },
    }),
  ];
}
