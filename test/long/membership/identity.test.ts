/** Two sets of data never serve in one cluster. */
import { rmSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import type { RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import {
  expectOutOfService,
  expectProblem,
  expectQueued,
  expectReady,
  expectRetained,
  store,
  useHosts,
} from '../../support/cluster/identity.js';
import { type ClusterHost, expectReplicated, expectWhole, FRONTEND } from '../../support/e2e/cluster-host.js';

const { make, clusterOf } = useHosts();

async function genesesOf(host: ClusterHost): Promise<string[]> {
  const { ranges } = await host.ask<RangesReport>('GET', '/kv/ranges');
  return ranges.map(({ genesis }) => genesis).sort();
}

describe('two clusters with different data', () => {
  it('go on separately, and a node without a store follows one of them', async () => {
    const [[a, b], [x, y]] = await Promise.all([clusterOf('a', 'b'), clusterOf('x', 'y')]);
    const both = { 'cluster.seeds': `${a.address},${x.address}` };
    y.broker.changed = both;
    await y.broker.restart();
    const front = await make('front', a, { ...FRONTEND, ...both });
    await front.broker.start();
    const isWithA = (await front.members()).members.some(({ name }) => name === 'a');
    await expectWhole(isWithA ? [a, b, front] : [a, b]);
    await expectWhole(isWithA ? [x, y] : [x, y, front]);
    await expectRetained(front, isWithA ? 'a' : 'x');
    for (const host of [b, x]) await expectProblem(host, /Another cluster with other data/);
    for (const { broker } of [a, y]) expect(broker.log()).toMatch(/"level":50.*a host has other data/);
    await Promise.all([store(b, 'b'), store(y, 'y')]);
    await expectRetained(a, 'a', 'b');
    await expectRetained(x, 'x', 'y');
    for (const host of [a, b, x, y, front]) await expectReady(host);
  });
});

describe('a node that returns with an empty disk, and is its own only seed', () => {
  it('is found by its cluster, although it is the seed of no other node', async () => {
    const [a, b, c] = await clusterOf('a', 'b', 'c');
    const before = await genesesOf(b);
    for (const [host, seed] of [
      [b, c],
      [c, b],
    ]) {
      host.broker.changed = { 'cluster.seeds': seed.address };
      await host.broker.restart();
      await expectReplicated([a, b, c]);
    }
    await a.broker.stop();
    await expectWhole([b, c]);
    rmSync(a.dataDir, { recursive: true });
    await a.broker.launch();
    await expectRetained(a, 'a');
    await expectQueued(a, 'a');
    expect(await genesesOf(a)).toEqual(before);
  });

  it('stops serving if it has stored data before its cluster answered', async () => {
    const [a, b, c] = await clusterOf('a', 'b', 'c');
    await a.broker.stop();
    for (const host of [b, c]) host.signal('SIGSTOP');
    try {
      rmSync(a.dataDir, { recursive: true });
      await a.broker.launch();
      await store(a, 'second');
    } finally {
      for (const host of [b, c]) host.signal('SIGCONT');
    }
    await expectOutOfService(a, /has data of its own/);
    await expectProblem(b, /a .* has other data than this cluster/);
    await expectWhole([b, c]);
    await expectRetained(c, 'a');
  });
});
