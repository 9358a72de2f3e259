/**
 * A cluster that was killed under load on any release starts on this one, in place, and has all its data. The directories are
 * in test/data/storage (write-data.test.ts). The nodes of 0.1.0 shared no sessions, and are in upgrade-first.test.ts.
 */
import { expect, it } from 'vitest';
import type { RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { RANGE_VERSION, RANGE_VERSION_MIN } from '../../../src/storage/kv/replicated/records.js';
import { expectEntries, expectStored } from '../../support/cluster/stored/contents.js';
import { settings } from '../../support/cluster/stored/data.js';
import { expectFleet, hasFleet } from '../../support/cluster/stored/fleet.js';
import { expectFlow, makeHosts, unpackCluster } from '../../support/cluster/stored/killed-cluster.js';
import { useBrokers } from '../../support/e2e/broker.js';
import { type ClusterHost, expectReplicated, expectWhole, startAll } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { commandOf, lacksCommit, PREVIOUS_RELEASE, RELEASES } from '../../support/long/old-releases.js';

const SET = await settings();
/** CI opens the oldest cluster, which needs every conversion. The newest is upgraded in upgrade.test.ts. */
const OLDEST = '0.2.0';

const brokers = useBrokers();

async function expectFormat(host: ClusterHost, version: number): Promise<void> {
  await eventually(async () => {
    const { ranges } = await host.ask<RangesReport>('GET', '/kv/ranges');
    expect(new Set(ranges.map(({ level }) => level))).toEqual(new Set([version]));
  });
}

for (const release of Object.keys(RELEASES).filter(release => release !== '0.1.0'))
  it(`a killed cluster of ${release} starts with all its data`, {
    tags: release === OLDEST ? ['smoke'] : [],
  }, async () => {
    const name = `${release}-cluster`;
    const hosts = await makeHosts(SET);
    const [a, b, c] = hosts;
    brokers.push(...hosts.map(({ broker }) => broker));
    const acknowledged = await unpackCluster(hosts, name);
    await startAll(hosts);
    await expectWhole(hosts);
    await expectStored(c.broker, name, 0);
    await expectFormat(a, RANGE_VERSION);
    await expectReplicated(hosts);
    await expectStored(a.broker, name, 1);
    if (hasFleet(name)) await expectFleet(a.broker);
    // The node that was behind is now needed for a majority, and serves from its own replicas.
    await b.broker.kill9();
    await expectFlow(c.broker, acknowledged);
    await expectEntries(c.dataDir, name);
  });

it.skipIf(lacksCommit(PREVIOUS_RELEASE))(
  'a node converts the ranges whose format upgrade the previous release has postponed, and can still be rolled back',
  async () => {
    const name = '0.9.0-cluster';
    const hosts = await makeHosts(SET);
    const [a, b, c] = hosts;
    brokers.push(...hosts.map(({ broker }) => broker));
    const acknowledged = await unpackCluster(hosts, name);
    a.broker.cli = b.broker.cli = commandOf(PREVIOUS_RELEASE);
    // The format upgrade waits for the absent member.
    await startAll([a, b]);
    await a.ask('POST', '/kv/balancers', { name: 'upgrade', running: false });
    await expectFormat(a, RANGE_VERSION_MIN - 1);
    await c.broker.start();
    await expectFormat(a, RANGE_VERSION_MIN);
    await expectStored(c.broker, name, 0);
    await c.broker.stop();
    c.broker.cli = a.broker.cli;
    await c.broker.launch();
    await expectReplicated(hosts);
    await b.broker.kill9();
    await expectFlow(c.broker, acknowledged);
  },
);
