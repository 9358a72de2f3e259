import { z } from 'zod';
import { IMPORT_BYTES_MAX, IMPORT_RECORDS_MAX } from '../../../broker/records/budgets.js';
import type { Records } from '../../../broker/records/records.js';
import { NO_CONTENT, route } from '../../control/route.js';
import { CHANGING_CLUSTER } from '../route-kinds.js';

const record = z.object({
  key: z.string(),
  value: z.string().describe('The record as the backup has it, in Base64.'),
});

/** Throws a RecordsError if the records with these keys must not be added now. */
export type ImportCheck = (keys: readonly string[]) => Promise<void>;

/** Returns the routes through which `shoalmq restore` and `import` add the records of a backup. */
export function recordRoutes(records: Records, checks: readonly ImportCheck[] = []) {
  const add = ({ key, value }: z.infer<typeof record>) =>
    records.updateText(key, present => present ?? Buffer.from(value, 'base64').toString());
  const addAll = async (all: readonly z.infer<typeof record>[]) => {
    for (const check of checks) await check(all.map(({ key }) => key));
    await Promise.all(all.map(add));
    return NO_CONTENT;
  };
  return [
    route({
      ...CHANGING_CLUSTER,
      path: '/api/v1/records/import',
      summary: 'Add a record of a backup, such as a key or a ban, unless it exists',
      body: record,
      handle: ({ body }) => addAll([body]),
    }),
    route({
      ...CHANGING_CLUSTER,
      path: '/api/v1/records/import-batch',
      summary: 'Add several records of a backup, except those that exist; a failure may leave some added',
      bodyBytesMax: IMPORT_BYTES_MAX,
      body: z.object({ records: z.array(record).max(IMPORT_RECORDS_MAX) }),
      handle: ({ body }) => addAll(body.records),
    }),
  ];
}
