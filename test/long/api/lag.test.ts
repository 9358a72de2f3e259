/** Holds the table of backlogs and its metrics to a ledger, with members on three nodes and in two ranges. */
import { expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { connect, cutAllClients, type TestClient } from '../../support/e2e/client/client.js';
import { expectReplicated, LARGE_QUEUES, useCluster } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { Operator } from '../../support/e2e/operator.js';
import { splitTenant } from '../../support/model/split.js';

const hosts = useCluster({ ...LARGE_QUEUES, 'threads.mqtt': 2 });

const GROUPS = { stored: '$share/stored/a/#', ordered: '$oshare/ordered/b/#', mixed: '$share/mixed/c/#' };
/** The tenant is split at "c". The members with an odd position acknowledge nothing. */
const MEMBERS = [
  { clientId: 'ann', expiry: 600, filters: [GROUPS.stored, GROUPS.ordered] },
  { clientId: 'bob', expiry: 600, filters: [GROUPS.stored, GROUPS.mixed, 'news'] },
  { clientId: 'max', expiry: 600, filters: [GROUPS.stored] },
  { clientId: 'ned', expiry: 0, filters: [GROUPS.mixed, GROUPS.ordered, 'news'] },
  { clientId: 'zoe', expiry: 0, filters: [GROUPS.mixed] },
];
const EACH = 900;
const WINDOW = 20;
const AGE_ERROR_MS_MAX = 2_000;

it('counts what is unacknowledged, from any node, also after one has died, and ends the groups', async () => {
  await splitTenant(hosts);
  const members: TestClient[] = [];
  for (const [at, { filters, ...options }] of MEMBERS.entries()) {
    const properties = { receiveMaximum: WINDOW };
    members.push(await connect(hosts[at % 3].broker, { version: 5, ...options, properties }));
    await members[at].subscribe(filters, { qos: 1 });
  }
  /** The unacknowledged messages, each with the time at which it was sent. */
  const ledger = new Map<string, number>();
  for (const [at, host] of hosts.entries()) {
    const device = await connect(host.broker, { version: 5 });
    for (const level of ['a', 'b', 'c', 'news']) {
      const ids = Array.from({ length: EACH / hosts.length }, (_, number) => {
        const text = `${level} ${at} ${number}`;
        ledger.set(text, Date.now());
        return device.post(level === 'news' ? level : `${level}/x`, text, { qos: 1 });
      });
      for (const messageId of ids) await device.expect('puback', { messageId, reasonCode: 0 });
    }
  }
  // A member's share of a group is not fixed, but each gets at least a full window.
  for (const member of [members[0], members[2], members[4]])
    for (const text of await member.receiveTexts(WINDOW)) ledger.delete(text);

  async function expectLedger(host: (typeof hosts)[number], names: readonly (keyof typeof GROUPS)[]) {
    const before = Date.now();
    const { items } = (await new Operator(host).once('GET /lag', { kind: 'group' })).body;
    const after = Date.now();
    for (const name of names) {
      const level = GROUPS[name].split('/')[2];
      const times = [...ledger].filter(([text]) => text.startsWith(level)).map(([, atMs]) => atMs);
      const row = items.find(one => one.name === GROUPS[name]);
      expect(row, name).toMatchObject({ messages: times.length, inPerSecond: expect.any(Number) });
      expect(row.isEstimate).toBeUndefined();
      expect(row.oldestAgeMs).toBeGreaterThan(before - Math.min(...times) - AGE_ERROR_MS_MAX);
      expect(row.oldestAgeMs).toBeLessThan(after - Math.min(...times) + AGE_ERROR_MS_MAX);
      const label = new RegExp(`/${name}/`);
      expect(await host.broker.metric('shoalmq_lag_messages', label)).toBe(times.length);
      expect(await host.broker.metric('shoalmq_lag_bytes', label)).toBe(row.bytes);
    }
  }
  for (const host of hosts) await eventually(() => expectLedger(host, ['stored', 'ordered', 'mixed']));

  const { stdout } = await hosts[1].run('lag', 'show', 'mixed');
  expect(stdout).toMatch(/^group +\$share\/mixed\/c\/# +default +880 .* 3 connected$/m);
  const parts = [...stdout.matchAll(/^(?:bob|ned|zoe) +connected +(\d+)/gm)].map(([, count]) =>
    Number(count),
  );
  expect([parts.length, parts[0] + parts[1] + parts[2]]).toEqual([3, 880]);
  const { items } = await new Operator(hosts[0]).ask('GET /lag', { kind: 'session' });
  expect(items).toMatchObject([{ name: 'bob', messages: EACH }]);
  const other = await new ApiClient(hosts[0].broker).newKey('other', 'administrator', 'acme');
  await eventually(async () => expect((await other.send('GET /api/v1/lag')).body.items).toEqual([]));
  for (const method of ['GET', 'DELETE'])
    expect(await other.status(`${method} /api/v1/lag/group/${encodeURIComponent(GROUPS.stored)}`)).toBe(404);

  await hosts[2].broker.kill9();
  await eventually(() => expectLedger(hosts[0], ['stored']));
  await hosts[2].broker.launch();
  await expectReplicated(hosts);
  cutAllClients();
  for (const name of Object.values(GROUPS))
    await eventually(async () => {
      expect((await hosts[1].run('lag', 'end', name)).stderr).toMatch(/^! Deletes .*add --yes/s);
      expect(await hosts[1].run('lag', 'end', name, '--yes')).toMatchObject({ code: 0 });
    });
  await eventually(async () =>
    expect(await new Operator(hosts[0]).ask('GET /lag', { kind: 'group' })).toMatchObject({ total: 0 }),
  );
});
