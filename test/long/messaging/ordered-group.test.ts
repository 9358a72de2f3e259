/** Restarts of the members of an `$oshare` group on three real nodes, whose sessions are in two ranges. */
import { expect, it } from 'vitest';
import type { RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { OrderedPool } from '../../support/cluster/ordered-pool.js';
import { REAL_CLOCK } from '../../support/e2e/clock.js';
import { expectReplicated, expectWhole, useCluster } from '../../support/e2e/cluster-host.js';
import { randomFor, sized } from '../../support/seed.js';

const hosts = useCluster();

it("an ordered group keeps each publisher's order while its members restart and a node is killed", async () => {
  const { ranges } = await hosts[0].ask<RangesReport>('GET', '/kv/ranges');
  const { id } = ranges.findLast(({ service }) => service === 'sessions')!;
  expect(await hosts[0].kv('split', `${id}`, 'default/m')).toMatchObject({ code: 0 });
  await expectReplicated(hosts);
  const kill = async (at: number) => {
    await hosts[at].broker.kill9();
    return async () => {
      await hosts[at].broker.launch();
      await expectWhole(hosts);
    };
  };
  const site = { clock: REAL_CLOCK, size: hosts.length, targetAt: (at: number) => hosts[at].broker, kill };
  await new OrderedPool(site, randomFor('ordered group')).play(sized(12_000, 40_000));
});
