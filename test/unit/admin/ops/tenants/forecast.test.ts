import { expect, it } from 'vitest';
import { consequencesOf } from '../../../../../src/admin/control/consequences.js';
import { forecastTenants } from '../../../../../src/admin/ops/tenants/forecast.js';
import { loadConfig } from '../../../../../src/broker/config/config.js';
import { NO_SETTINGS } from '../../../../../src/broker/tenants/settings.js';

const DAY_MS = 86_400_000;
const NOW_MS = 100 * DAY_MS;

function session(clientId: string, days: number, queuedMessages: number) {
  const queue = { queuedMessages, queuedBytes: queuedMessages * 1_000, subscriptionCount: 1 };
  return {
    clientId,
    persistent: true,
    expirySeconds: 2 ** 32 - 1,
    disconnectedAtMs: NOW_MS - days * DAY_MS,
    ...queue,
  };
}

it.each([
  [{ queuedBytesMax: 100 }, ['abandoned']],
  [{ queuedBytesMax: 20_000 }, ['abandoned']],
  [{ queuedBytesMax: 21_000 }, undefined],
  [{ persistentSessionsMax: 3 }, ['abandoned', 'empty']],
  [{ persistentSessionsMax: 4 }, undefined],
  [{ subscriptionsMax: 1 }, ['abandoned', 'empty']],
  [{ connectionsMax: 0 }, undefined],
])('the quota %j may end the sessions %j, although no usage has been reported yet', async (quotas, names) => {
  const items = [session('abandoned', 8, 10), session('empty', 8, 0), session('young', 6, 10)];
  const sources = {
    clients: { list: async () => ({ items, missing: [] }) },
    usage: { ofCluster: () => [] },
    context: {
      config: loadConfig({ set: [], env: {} }),
      time: { nowMs: () => NOW_MS, dates: { dateOf: Number } },
    },
  };
  const change = { tenant: 'acme', title: 'tenant', after: { ...NO_SETTINGS, quotas, state: 'active' } };
  const consequences = consequencesOf(await forecastTenants(sources as never, [change as never], false));
  expect(consequences.find(({ kind }) => kind === 'deletes')?.names).toEqual(names);
});
