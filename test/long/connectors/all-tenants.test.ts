/** A thousand tenants share one sink and one rule in a cluster. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { useBrokers } from '../../support/e2e/broker.js';
import { connect, type TestClient } from '../../support/e2e/client/client.js';
import {
  ClusterHost,
  expectReplicated,
  PRODUCTION_TIMING,
  startAll,
} from '../../support/e2e/cluster-host.js';
import { passwordsOf } from '../../support/e2e/config-file.js';
import { eventually } from '../../support/e2e/deadline.js';
import { HttpServer } from '../../support/e2e/http-target.js';
import { Operator } from '../../support/e2e/operator.js';

const TENANTS = Array.from({ length: 1_000 }, (_, at) => `t${at}`);
const AT_ONCE = 100;
const FLOOD_MESSAGES = 20_000;
const [DENIED, OVER_QUOTA] = [0x87, 0x97];
const TOPIC = 'devices/meter/up';

const brokers = useBrokers();
const target = new HttpServer();
const folder = mkdtempSync(join(tmpdir(), 'shoalmq-tenants-'));
afterAll(async () => {
  await target.remove();
  rmSync(folder, { recursive: true });
});

async function forEachTenant(act: (tenant: string, at: number) => Promise<unknown>): Promise<void> {
  for (let from = 0; from < TENANTS.length; from += AT_ONCE)
    await Promise.all(TENANTS.slice(from, from + AT_ONCE).map((tenant, at) => act(tenant, from + at)));
}

it('lose nothing and see only their own, while the target is down, one floods, one is full and a node dies', async () => {
  const passwords = join(folder, 'passwords');
  writeFileSync(passwords, passwordsOf(...[...TENANTS, 'flood', 'full'].map(tenant => `${tenant}/meter`)));
  const set = { 'threads.mqtt': 1, 'threads.apply': 1, 'auth.passwordFile': passwords };
  const hosts: ClusterHost[] = [];
  for (const name of ['a', 'b', 'c'])
    hosts.push(await ClusterHost.make(name, hosts[0], set, PRODUCTION_TIMING));
  brokers.push(...hosts.map(({ broker }) => broker));
  await Promise.all([startAll(hosts), target.start()]);
  await Promise.all([expectReplicated(hosts), target.kill()]);

  const operator = new Operator(hosts[0]!);
  // biome-ignore lint/suspicious/noTemplateCurlyInString: a placeholder of access rules
  const rules = [{ permission: 'allow', action: 'all', topic: 'devices/${username}/#' }];
  await operator.ask('PUT /access-rules/all-tenants/all', {}, { rules });
  await operator.ask('PUT /tenants/full', {}, { quotas: { queuedBytesMax: 100_000 } });
  const settings = { ...target.settings('all'), allTenants: true, topics: [{ filter: 'devices/+/up' }] };
  await operator.ask(
    'PUT /definitions/bridges/all',
    {},
    { settings: { ...settings, reconnectMaxMs: 1_000 } },
  );
  const [{ node }] = (await operator.ask('GET /bridges')).items;
  const survivors = hosts.filter(({ name }) => name !== node);
  const login = (tenant: string, at = 0) =>
    connect(survivors[at % 2]!.broker, {
      version: 5,
      clientId: 'meter',
      username: `${tenant}/meter`,
      password: 'pw',
      keepalive: 0,
    });

  const [flood, full] = [await login('flood'), await login('full', 1)];
  const padding = Buffer.alloc(1_000);
  await eventually(async () =>
    expect(await full.publish(TOPIC, Buffer.alloc(20_000), { qos: 1 })).toBe(OVER_QUOTA),
  );
  const flooding = (async () => {
    for (let sent = 0; sent < FLOOD_MESSAGES; sent += AT_ONCE) {
      for (let at = 0; at < AT_ONCE; at++) flood.post(TOPIC, padding, { qos: 1 });
      for (let at = 0; at < AT_ONCE; at++) await flood.expect('puback', { reasonCode: 0 });
    }
  })();
  const devices = new Map<string, TestClient>();
  const report = async (tenant: string, text: string) => {
    const device = devices.get(tenant)!;
    expect(await device.publish(TOPIC, `${tenant} ${text}`, { qos: 1 })).toBe(0);
  };
  await forEachTenant(async (tenant, at) => {
    devices.set(tenant, await login(tenant, at));
    await report(tenant, 'first');
    expect(await devices.get(tenant)!.publish('devices/other/up', 'denied', { qos: 1 })).toBe(DENIED);
  });
  await flooding;
  await forEachTenant(tenant => devices.get(tenant)!.subscribe('devices/meter/#'));
  await forEachTenant(async tenant => devices.get(tenant)!.post(TOPIC, `${tenant} second`, { qos: 1 }));
  await forEachTenant(async tenant => {
    const device = devices.get(tenant)!;
    await device.receive({ payload: `${tenant} second` });
    await device.expect('puback', { reasonCode: 0 });
  });
  await forEachTenant(async tenant => {
    await devices.get(tenant)!.publish('devices/meter/end', 'end');
    await devices.get(tenant)!.receive({ payload: 'end' });
  });

  await hosts.find(({ name }) => name === node)!.broker.kill9();
  await target.start();
  await eventually(async () => {
    const records = await target.read('all');
    expect(new Set(records.filter(({ tenant }) => tenant === 'flood').map(({ id }) => id)).size).toBe(
      FLOOD_MESSAGES,
    );
    const texts = records
      .filter(({ tenant }) => /^t\d/.test(tenant))
      .map(one => `${one.tenant}: ${one.payload}`);
    expect(new Set(texts)).toEqual(
      new Set(TENANTS.flatMap(one => [`${one}: ${one} first`, `${one}: ${one} second`])),
    );
  });
  expect(target.connectionCount).toBeLessThan(5);
});
