/** Nodes whose machines had wrong clocks at their first start still agree on the age of what they store. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, expect, it } from 'vitest';
import { connect } from '../../support/e2e/client/client.js';
import {
  ClusterHost,
  expectReplicated,
  expectWhole,
  startAll,
  stopAfterAll,
} from '../../support/e2e/cluster-host.js';

const HOUR_MS = 3_600_000;
const hosts: ClusterHost[] = [];

/** Writes the file that a node leaves when the system clock is corrected by `offMs` while it runs. */
function skewClock(dataDir: string, offMs: number): void {
  mkdirSync(dataDir, { recursive: true });
  writeFileSync(join(dataDir, 'time'), JSON.stringify({ aheadMs: -offMs, nowMs: 0 }));
}

beforeAll(async () => {
  for (const name of 'abc') hosts.push(await ClusterHost.make(name, hosts[0], {}));
  for (const [at, { broker }] of hosts.entries())
    broker.prepare = dataDir => skewClock(dataDir, (at - 1) * HOUR_MS);
  await startAll(hosts);
  await expectWhole(hosts);
  await expectReplicated(hosts);
});
stopAfterAll(() => hosts);

const device = (clientId: string) => ({ version: 5, clientId, clean: false, expiry: 600 });

/** Stores a session, a queued message and a retained message, which all expire in ten minutes. */
async function storeExpiring({ broker }: ClusterHost, name: string): Promise<void> {
  const owner = await connect(broker, device(name));
  await owner.subscribe(name, { qos: 1 });
  await owner.disconnect();
  const properties = { messageExpiryInterval: 600 };
  await (await connect(broker, { version: 5 })).publish(name, name, { qos: 1, retain: true, properties });
}

async function expectUnexpired({ broker }: ClusterHost, name: string): Promise<void> {
  const reader = await connect(broker, { version: 5 });
  await reader.subscribe(name, { qos: 1 });
  for (const client of [reader, await connect(broker, device(name))]) {
    const { properties } = await client.receive({ payload: name });
    expect(properties.messageExpiryInterval).toBeGreaterThan(480);
    expect(properties.messageExpiryInterval).toBeLessThanOrEqual(600);
  }
}

it('messages stored through one node have the right remaining expiry on the next', async () => {
  for (const [at, host] of hosts.entries()) {
    await storeExpiring(host, host.name);
    await expectUnexpired(hosts[(at + 1) % 3], host.name);
  }
});

it('wills are published after their delay, whichever node has stored them', async () => {
  const watcher = await connect(hosts[0].broker, { version: 5 });
  await watcher.subscribe('wills', { qos: 1 });
  // An hour of skew would either publish a will with the long delay at once, or hold back one with the short delay.
  for (const willDelayInterval of [500, 1])
    for (const { broker, name } of hosts) {
      const payload = `${name} ${willDelayInterval}`;
      const will = { topic: 'wills', payload, properties: { willDelayInterval } };
      (await connect(broker, { ...device(payload), will })).drop();
    }
  expect((await watcher.receiveTexts(3)).sort()).toEqual(['a 1', 'b 1', 'c 1']);
  await watcher.expectNoMore();
});

it('a node that comes back with a wrong clock lets nothing expire', async () => {
  const [near, , far] = hosts;
  await storeExpiring(near, 'before');
  await far.broker.kill9();
  skewClock(far.dataDir, 24 * HOUR_MS);
  await far.broker.launch();
  await expectWhole(hosts);
  await expectUnexpired(far, 'before');
  expect(far.broker.log()).toContain('expiries and delays follow the cluster');
});
