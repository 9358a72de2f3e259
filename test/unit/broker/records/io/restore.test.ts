import { expect, it, onTestFinished } from 'vitest';
import { recordRoutes } from '../../../../../src/admin/ops/records/routes.js';
import { Records } from '../../../../../src/broker/records/records.js';
import { RecordImport } from '../../../../../src/program/cli/state/record-import.js';
import { call, type Handler, SILENT, serveHandlers } from '../../../../support/unit/admin/api/calls.js';

const ROUTE = 'POST /api/v1/records/import-batch';
const TOKEN = 'token';

/** Restores records, and returns the number of calls. */
async function restore(count: number): Promise<number> {
  const records = new Records(undefined, SILENT);
  records.cache('$records/user/a/0', 'kept');
  let calls = 0;
  const handle: Handler = body => {
    calls++;
    return call(recordRoutes(records), ROUTE, { body });
  };
  const server = await serveHandlers(new Map([[ROUTE, handle]]), TOKEN);
  onTestFinished(() => server.close());
  const restored = new RecordImport({ url: `http://127.0.0.1:${server.port}`, token: TOKEN });
  for (let at = 0; at < count; at++) await restored.add({ key: `$records/user/a/${at}`, value: btoa('new') });
  await restored.flush();
  expect([...records.stored.values()].map(({ text }) => text)).toEqual([
    'kept',
    ...Array(count - 1).fill('new'),
  ]);
  return calls;
}

it('a restore sends records in batches', async () => expect(await restore(600)).toBe(3));
