/**
 * Rolling restarts turn a cluster whose nodes run all modules into one of frontends and backends, and back again, while
 * persistent clients publish and subscribe. Nothing acknowledged is lost.
 */
import { expect, it } from 'vitest';
import type { RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { RoamingClients } from '../../support/cluster/roaming-clients.js';
import type { Settings } from '../../support/e2e/broker.js';
import {
  BACKEND,
  ClusterHost,
  expectWhole,
  FRONTEND,
  LARGE_QUEUES,
  startAll,
  stopAfterAll,
} from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { randomFor } from '../../support/seed.js';

const ALL_MODULES = { 'services.inbox.enabled': true, 'services.retain.enabled': true };

const serving: ClusterHost[] = [];
const backends: ClusterHost[] = [];
const all = () => [...serving, ...backends];

stopAfterAll(all);

async function join(list: ClusterHost[], names: readonly string[], set: Settings): Promise<void> {
  for (const name of names) list.push(await ClusterHost.make(name, serving[0], { ...LARGE_QUEUES, ...set }));
  await startAll(list);
  await expectWhole(all());
}

async function restartWith(set: Settings, clients: RoamingClients): Promise<void> {
  for (const { broker } of serving) {
    broker.changed = set;
    await broker.restart();
    await expectWhole(all());
    await clients.expectProgress();
  }
}

/** Returns the names of the nodes that vote in the ranges of sessions and retained messages. */
async function voters(): Promise<string[]> {
  const { ranges } = await serving[0].ask<RangesReport>('GET', '/kv/ranges');
  const stored = ranges.filter(({ service }) => service !== 'map');
  expect(stored).toHaveLength(2);
  const members = stored.flatMap(range => range.members.filter(({ role }) => role === 'voter'));
  return [...new Set(members.map(({ name }) => name.replace(/^.*@/, '')))].sort();
}

it('nothing acknowledged is lost on the way to the other deployment and back', async () => {
  await join(serving, ['a', 'b', 'c'], {});
  const clients = new RoamingClients();
  const random = randomFor('redeploy');
  const anywhere = () => random.pick(serving).broker;
  for (const _ of [1, 2]) await clients.subscriber('flow', anywhere);
  for (const qos of [1, 2] as const) clients.publisher('flow', qos, anywhere);

  await join(backends, ['x', 'y', 'z'], BACKEND);
  await restartWith(FRONTEND, clients);
  await eventually(async () => expect(await voters()).toEqual(['x', 'y', 'z']));
  await restartWith(ALL_MODULES, clients);
  await eventually(() => expect(clients.sent).toBeGreaterThan(1_000));
  expect(await clients.settle()).toEqual([]);
});
