/** A node with data of its own is given the seed of a cluster that has data too. */
import { renameSync } from 'node:fs';
import { expect, it } from 'vitest';
import {
  expectOutOfService,
  expectProblem,
  expectQueued,
  expectReady,
  expectRetained,
  launchUnready,
  problemsOf,
  store,
} from '../support/cluster/identity.js';
import { runCli, useBrokers } from '../support/e2e/broker.js';
import { ClusterHost, expectWhole, startAll } from '../support/e2e/cluster-host.js';

const brokers = useBrokers();

it('a node with other data serves nobody, and the remedy that it names keeps its data', {
  tags: 'long',
}, async () => {
  const a = await ClusterHost.make('a', undefined);
  const d = await ClusterHost.make('d', a);
  brokers.push(a.broker, d.broker);
  d.broker.changed = { 'cluster.enabled': false, 'admin.enabled': true };
  await startAll([a, d]);
  await Promise.all([store(a, 'cluster'), store(d, 'single')]);
  expect((await d.command('members')).stderr).toMatch(/Remedy: A single node needs no cluster commands/);

  await d.broker.stop();
  d.broker.changed = {};
  launchUnready(d);
  await expectOutOfService(d, /has data of its own, and the cluster of a .* "shoalmq import"/);
  expect(await problemsOf(d)).toEqual([expect.stringContaining('has data of its own')]);
  await expectProblem(a, /^d .* has other data than this cluster/);
  await expectWhole([a]);
  await expectReady(a);
  await expectRetained(a, 'cluster');

  expect(await d.broker.stop()).toEqual({ code: 0, signal: null });
  const moved = `${d.dataDir}-moved`;
  renameSync(d.dataDir, moved);
  await d.broker.launch();
  expect(await runCli(['import', moved, '--set', `node.dataDir=${d.dataDir}`])).toMatchObject({ code: 0 });
  await expectWhole([a, d]);
  await expectRetained(d, 'cluster', 'single');
  await expectQueued(a, 'single');
  expect((await problemsOf(a)).join()).not.toContain('other data');
});
