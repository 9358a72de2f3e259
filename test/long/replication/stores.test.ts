/** A node with several stores (`threads.apply`) spreads one tenant's sessions over them, and takes them back. */
import { existsSync, mkdirSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { threadBreaker } from '../../support/e2e/breakage.js';
import { Broker, useBrokers } from '../../support/e2e/broker.js';
import { LARGE_QUEUES } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { DEVICES, expectFilled, fill, roam, TIMEOUT } from '../../support/long/devices.js';

const brokers = useBrokers();

const heldBy = (broker: Broker, thread: number) =>
  broker.metric('shoalmq_kv_sessions', new RegExp(`"apply-${thread}"`));

it(
  'a lone node spreads its sessions over new stores, survives the death of one, and retires them',
  TIMEOUT,
  async () => {
    const breaker = threadBreaker();
    const broker = new Broker({ set: { ...LARGE_QUEUES, 'threads.mqtt': 2 }, env: breaker.env });
    brokers.push(broker);
    await broker.start();
    await fill(broker);
    const dataDir = join(broker.dataDir, 'data');
    expect(existsSync(join(dataDir, 'stores'))).toBe(false);

    writeRules(dataDir);
    broker.changed = { 'threads.apply': 2 };
    await broker.restart();
    const clients = await roam(() => broker);
    await eventually(async () => {
      const held = [await heldBy(broker, 0), await heldBy(broker, 1)];
      expect(Math.min(...held)).toBeGreaterThan(DEVICES.length / 3);
      expect(Math.max(...held)).toBeLessThan(DEVICES.length);
    });
    await clients.expectProgress();
    breaker.break(5);
    await eventually(async () => expect(broker.log()).toMatch(/apply-1.*runs again/));
    await clients.expectProgress();
    await broker.kill9();
    await broker.launch();
    await clients.expectProgress();

    await broker.stop();
    const folder = join(dataDir, 'stores', '1');
    renameSync(folder, `${dataDir}.lost`);
    await expect(broker.launch()).rejects.toThrow(/stores.1 is missing/);
    renameSync(`${dataDir}.lost`, folder);

    broker.changed = {};
    await broker.launch();
    await eventually(async () => expect(broker.log()).toContain('has handed over its ranges'));
    await broker.restart();
    expect(existsSync(folder)).toBe(false);
    await clients.expectProgress();
    expect(await clients.settle()).toEqual([]);
    await expectFilled(broker);
  },
);

it('a deleted tenant leaves no session in any store', TIMEOUT, async () => {
  const broker = new Broker({ set: { 'threads.apply': 2, 'admin.port': 0 } });
  broker.prepare = dataDir => {
    mkdirSync(dataDir, { recursive: true });
    writeRules(dataDir);
  };
  brokers.push(broker);
  await broker.start();
  await fill(broker);
  const held = () => Promise.all([heldBy(broker, 0), heldBy(broker, 1)]);
  await eventually(async () => expect(Math.min(...(await held()))).toBeGreaterThan(0));
  const api = new ApiClient(broker);
  await eventually(async () =>
    expect((await api.send('DELETE /api/v1/tenants/default')).body).toEqual({ deleted: true }),
  );
  await eventually(async () => expect(await held()).toEqual([0, 0]));
  expect((await api.send('GET /api/v1/retained')).body.items).toEqual([]);
});

/** Lets the balancers spread a few dozen sessions. */
function writeRules(dataDir: string): void {
  const rules = { version: 1, rules: { spreadSessions: 20 }, stopped: [], atMs: 1 };
  writeFileSync(join(dataDir, 'kv-rules.json'), JSON.stringify(rules));
}
