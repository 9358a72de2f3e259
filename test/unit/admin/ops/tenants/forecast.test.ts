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

async function forecastOf(items: object[], settings: object, isThorough = false, sessions = items.length) {
  const sources = {
    clients: {
      list: async () => ({ items, missing: [] }),
      endAbandoned: async () => ({ sessions, missing: [] }),
    },
    usage: { ofCluster: () => [] },
    context: {
      config: loadConfig({ set: [], env: {} }),
      time: { nowMs: () => NOW_MS, dates: { dateOf: Number } },
    },
  };
  const change = { tenant: 'acme', title: 'tenant', after: { ...NO_SETTINGS, ...settings, state: 'active' } };
  return consequencesOf(await forecastTenants(sources as never, [change as never], isThorough));
}

it.each([
  [{ queuedBytesMax: 100 }, ['abandoned']],
  [{ queuedBytesMax: 20_000 }, ['abandoned']],
  [{ queuedBytesMax: 21_000 }, undefined],
  [{ persistentSessionsMax: 2 }, ['abandoned', 'empty']],
  [{ persistentSessionsMax: 3 }, ['abandoned']],
  [{ persistentSessionsMax: 4 }, undefined],
  [{ subscriptionsMax: 1 }, ['abandoned', 'empty']],
  [{ connectionsMax: 0 }, undefined],
])('the quota %j may end the sessions %j, although no usage has been reported yet', async (quotas, names) => {
  const items = [session('abandoned', 8, 10), session('empty', 8, 0), session('young', 6, 10)];
  const consequences = await forecastOf(items, { quotas });
  expect(consequences.find(({ kind }) => kind === 'deletes')?.names).toEqual(names);
});

it('names the largest sessions that a quota needs, says when they end, and gives the rest as a bound', async () => {
  const items = [68, 69, 70, 71, 72, 73].map(messages => session(`s${messages}`, 8, messages));
  expect((await forecastOf(items, { quotas: { queuedBytesMax: 390_000 } })).map(({ text }) => text)).toEqual([
    expect.stringMatching(
      /^When the tenant next has traffic, the quota "Size of all queues" ends about 2 sessions .* s73, s72\. .* up to 4 more/,
    ),
    'These sessions hold 145 queued messages.',
    expect.stringContaining('of the quota "Size of all queues"'),
  ]);
  expect((await forecastOf(items, { quotas: { queuedBytesMax: 1_000 } }))[0].text).toMatch(
    /about 6 sessions .* 7 days end\.$/,
  );
});

it("names no session whose seven days include the broker's downtime", async () => {
  const items = [session('spared', 8, 20), session('abandoned', 30, 10)];
  expect((await forecastOf(items, { quotas: { queuedBytesMax: 100 } }, false, 1))[0].names).toEqual([
    'abandoned',
  ]);
});

it.each([
  [1, 'Ends 2 offline sessions of the tenant, such as old, young, at once.'],
  [7, 'Ends up to 2 offline sessions of the tenant, such as old, young: 1 at once, and each other when'],
  [
    9,
    'Ends up to 2 offline sessions of the tenant, such as old, young: each when its client has been offline',
  ],
])('says when an expiry of %i days ends sessions', async (days, text) => {
  const limits = { sessionExpirySecondsMax: (days * DAY_MS) / 1_000 };
  const [first] = await forecastOf([session('old', 8, 1), session('young', 6, 1)], { limits }, true);
  expect(first.text).toContain(text);
});
