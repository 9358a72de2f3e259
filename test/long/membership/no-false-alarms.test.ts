/** Three nodes work as fast as they can, beside a busy core. SHOALMQ_BUSY_SECONDS=600 is the full run. */
import { spawn } from 'node:child_process';
import { expect, it, onTestFinished } from 'vitest';
import type { RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { RoamingClients } from '../../support/cluster/roaming-clients.js';
import { sleep } from '../../support/e2e/client/client.js';
import { expectReplicated, LARGE_QUEUES, useCluster } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { HUNG_MS } from '../../support/hung.js';
import { sized } from '../../support/seed.js';

const DURATION_MS = Number(process.env.SHOALMQ_BUSY_SECONDS ?? sized(12, 120)) * 1_000;
const BUSY_LOOP = `for (const end = Date.now() + ${DURATION_MS}; Date.now() < end; );`;

const hosts = useCluster({ ...LARGE_QUEUES, 'storage.durability': 'flush' });

async function leaders(): Promise<(string | undefined)[]> {
  const { ranges } = await hosts[0].ask<RangesReport>('GET', '/kv/ranges');
  return ranges.map(({ leader }) => leader?.name);
}

it('a busy cluster without faults disconnects nobody and moves no leader', {
  timeout: HUNG_MS + DURATION_MS,
}, async () => {
  await expectReplicated(hosts);
  // A split would move leaders for a good reason.
  await hosts[0].ask('POST', '/kv/balancers', { name: 'split', running: false });
  const before = await eventually(async () => {
    const names = await leaders();
    expect(names.toSorted()).toEqual(hosts.map(({ name }) => `apply-0@${name}`));
    return names;
  });
  const clients = new RoamingClients();
  for (const { broker } of hosts) await clients.subscriber('flow', () => broker);
  for (const { broker } of hosts) {
    clients.listener('flow', () => broker);
    for (const qos of [1, 2] as const) clients.publisher('flow', qos, () => broker);
  }
  const busy = spawn(process.execPath, ['-e', BUSY_LOOP], { stdio: 'ignore' });
  onTestFinished(() => void busy.kill());
  while (busy.exitCode === null) {
    await sleep(1_000);
    expect(await leaders()).toEqual(before);
  }
  expect(await clients.settle()).toEqual([]);
  expect(clients.absencesMs).toEqual([]);
  for (const { broker } of hosts) {
    expect(await broker.metric('shoalmq_unserved_clients_total')).toBe(0);
    expect(await broker.metric('shoalmq_drops_total', /link_lost/)).toBe(0);
  }
  console.log(`${clients.sent} messages to six subscribers in ${DURATION_MS / 1_000} s`);
});
