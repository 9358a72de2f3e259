/** A cluster of release 0.2.0 knows its data as soon as its nodes are upgraded. */
import { describe, expect, it } from 'vitest';
import {
  expectOutOfService,
  expectProblem,
  expectReady,
  expectRetained,
  launchUnready,
  store,
} from '../cluster/identity.js';
import { useBrokers } from '../e2e/broker.js';
import {
  ClusterHost,
  expectReplicated,
  expectWhole,
  PRODUCTION_TIMING,
  startAll,
} from '../e2e/cluster-host.js';
import { commandOf, lacksCommit, SECOND_RELEASE } from './old-releases.js';

const brokers = useBrokers();

describe.skipIf(lacksCommit(SECOND_RELEASE))(
  `a cluster of release ${SECOND_RELEASE} that is being upgraded`,
  () => {
    it('keeps out a node with other data, whether that node meets an upgraded node or an old one', async () => {
      const hosts: ClusterHost[] = [];
      for (const name of ['a', 'b', 'c', 'd'])
        hosts.push(await ClusterHost.make(name, hosts[0], {}, PRODUCTION_TIMING));
      brokers.push(...hosts.map(({ broker }) => broker));
      const [a, b, c, d] = hosts;
      const current = a.broker.cli;
      for (const { broker } of hosts) broker.cli = commandOf(SECOND_RELEASE);
      d.broker.changed = { 'cluster.enabled': false };
      await startAll(hosts);
      await expectReplicated([a, b, c]);
      await Promise.all([store(a, 'cluster'), store(d, 'single')]);
      await d.broker.stop();
      a.broker.cli = d.broker.cli = current;
      await a.broker.restart();
      await expectWhole([a, b, c]);

      for (const seed of [a, b]) {
        d.broker.changed = { 'cluster.seeds': seed.address };
        d.broker.clearLog();
        launchUnready(d);
        await expectOutOfService(d, /has data of its own/);
        if (seed === a) await expectProblem(a, /^d .* has other data/);
        expect(await d.broker.stop()).toEqual({ code: 0, signal: null });
        for (const host of [a, b, c]) {
          await expectReady(host);
          await expectRetained(host, 'cluster');
        }
      }
    });
  },
);
