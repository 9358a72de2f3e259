/** The nodes of a cluster have several stores each (`threads.apply`). */
import { expect, it } from 'vitest';
import type { RangesReport, StoresReport } from '../../../src/admin/ops/storage/ranges.js';
import { useBrokers } from '../../support/e2e/broker.js';
import { ClusterHost, expectWhole, LARGE_QUEUES, startAll } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { expectFilled, fill, roam, TIMEOUT } from '../../support/long/devices.js';

const brokers = useBrokers();

it('three nodes with two stores each keep one replica of a range on every node', TIMEOUT, async () => {
  const hosts: ClusterHost[] = [];
  const set = { ...LARGE_QUEUES, 'threads.mqtt': 2, 'threads.apply': 2 };
  for (const name of 'abc') hosts.push(await ClusterHost.make(name, hosts[0], { ...set, 'node.zone': name }));
  brokers.push(...hosts.map(({ broker }) => broker));
  await startAll(hosts);
  await expectWhole(hosts);
  const [a, b, c] = hosts as [ClusterHost, ClusterHost, ClusterHost];
  await a.ask('POST', '/kv/rules', { set: { spreadSessions: 20 } });
  await fill(a.broker);
  let turn = 0;
  const clients = await roam(() => hosts[turn++ % 2]!.broker);
  const expectPlaced = (count: number) =>
    eventually(async () => {
      const { stores } = await a.ask<StoresReport>('GET', '/kv/stores');
      expect(stores.map(({ state, sessions }) => [state, sessions > 0])).toEqual(
        Array(count).fill(['alive', true]),
      );
      const { ranges } = await a.ask<RangesReport>('GET', '/kv/ranges');
      for (const { state, members } of ranges)
        expect([state, members.map(({ name }) => name.at(-1)).join('')]).toEqual(['well', 'abc']);
    });
  await expectPlaced(6);
  await clients.expectProgress();
  c.broker.changed = { 'threads.apply': 1 };
  await c.broker.restart();
  await expectPlaced(5);
  // The retired store's thread still runs, and must not hold up a drain.
  expect((await a.node('drain', 'c', '--notice', '0')).code).toBe(0);
  await clients.expectProgress();
  expect(await clients.settle()).toEqual([]);
  await expectFilled(b.broker);
  expect((await a.findings()).filter(({ severity }) => severity === 'wrong')).toEqual([]);
});
