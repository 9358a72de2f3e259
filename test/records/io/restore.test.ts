import { expect, it, onTestFinished } from 'vitest';
import { RecordImport } from '../../../src/cli/state/record-import.js';
import { recordRoutes } from '../../../src/ops/records/routes.js';
import { Records } from '../../../src/records/records.js';
import { call, type Handler, SILENT, serveHandlers } from '../../api/calls.js';

const [SINGLE, BATCH] = ['POST /api/v1/records/import', 'POST /api/v1/records/import-batch'];
const TOKEN = 'token';

/** Restores records through a node that has one route, and returns the number of its calls. */
async function restore(route: string, count: number): Promise<number> {
  const records = new Records(undefined, SILENT);
  records.cache('$records/user/a/0', 'kept');
  let calls = 0;
  const handle: Handler = body => {
    calls++;
    return call(recordRoutes(records), route, { body });
  };
  const server = await serveHandlers(new Map([[route, handle]]), TOKEN);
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

it('a restore sends records in batches', async () => expect(await restore(BATCH, 600)).toBe(3));

it('a restore sends single records to an older node', async () => expect(await restore(SINGLE, 5)).toBe(5));
