/** Nodes whose machines had wrong clocks when they first started agree on how long ago something was. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, expect, it } from 'vitest';
import { connect } from '../e2e/client/client.js';
import { ClusterHost, endAfterAll, expectWhole, NEWS_MS } from '../e2e/cluster-host.js';

const HOUR_MS = 3_600_000;
const hosts: ClusterHost[] = [];

/** As a node notes it whose clock was put right while it ran. */
function beOff(dataDir: string, offMs: number): void {
  mkdirSync(dataDir, { recursive: true });
  writeFileSync(join(dataDir, 'time'), JSON.stringify({ aheadMs: -offMs, nowMs: 0 }));
}

beforeAll(async () => {
  for (const name of 'abc') hosts.push(await ClusterHost.make(name, hosts[0], {}));
  for (const [at, { broker }] of hosts.entries())
    broker.prepare = dataDir => beOff(dataDir, (at - 1) * HOUR_MS);
  await Promise.all(hosts.map(({ broker }) => broker.start()));
  await expectWhole(hosts, NEWS_MS);
});
endAfterAll(() => hosts);

const device = (clientId: string) => ({ version: 5, clientId, clean: false, expiry: 600 });

/** Leaves a session, a queued message and a retained one, which all have ten minutes to live. */
async function leave({ broker }: ClusterHost, name: string): Promise<void> {
  const owner = await connect(broker, device(name));
  await owner.subscribe(name, { qos: 1 });
  await owner.disconnect();
  const properties = { messageExpiryInterval: 600 };
  await (await connect(broker, { version: 5 })).publish(name, name, { qos: 1, retain: true, properties });
}

async function expectLeft({ broker }: ClusterHost, name: string): Promise<void> {
  const reader = await connect(broker, { version: 5 });
  await reader.subscribe(name, { qos: 1 });
  for (const client of [reader, await connect(broker, device(name))]) {
    const { properties } = await client.receive({ payload: name });
    expect(properties.messageExpiryInterval).toBeGreaterThan(480);
    expect(properties.messageExpiryInterval).toBeLessThanOrEqual(600);
  }
}

it('what is left on one node is found on the next, with the time that it has still', async () => {
  for (const [at, host] of hosts.entries()) {
    await leave(host, host.name);
    await expectLeft(hosts[(at + 1) % 3], host.name);
  }
});

it('wills come after their delay, wherever they were left', async () => {
  const watcher = await connect(hosts[0].broker, { version: 5 });
  await watcher.subscribe('wills', { qos: 1 });
  const mortals = await Promise.all(
    hosts.map(({ broker, name }) => {
      const will = { topic: 'wills', payload: Buffer.from(name), properties: { willDelayInterval: 3 } };
      return connect(broker, { ...device(`mortal-${name}`), will });
    }),
  );
  const cutMs = performance.now();
  for (const mortal of mortals) mortal.drop();
  const [first] = await watcher.receiveTexts(1, NEWS_MS);
  expect(performance.now() - cutMs).toBeGreaterThan(2_500);
  expect([first, ...(await watcher.receiveTexts(2, NEWS_MS))].sort()).toEqual(['a', 'b', 'c']);
});

it('a node that comes back with a wrong clock ends nothing', async () => {
  const [near, , far] = hosts;
  await leave(near, 'before');
  await far.broker.kill9();
  beOff(String(far.broker.settings()['node.dataDir']), 24 * HOUR_MS);
  await far.broker.launch();
  await expectWhole(hosts, NEWS_MS);
  await expectLeft(far, 'before');
  expect(far.broker.log()).toContain('goes by the time of its cluster');
});
