/**
 * A cluster that was killed under load on any release starts on this one, in place, and has all its data. The directories are
 * in test/data/storage (write-data.test.ts). The nodes of 0.1.0 shared no sessions, and are in upgrade-first.test.ts.
 */
import { expect, it } from 'vitest';
import { RANGE_VERSION } from '../../src/kv/replicated/records.js';
import type { RangesReport } from '../../src/ops/storage/ranges.js';
import { expectEntries, expectStored } from '../cluster/stored/contents.js';
import { settings } from '../cluster/stored/data.js';
import { expectFlow, makeHosts, unpackCluster } from '../cluster/stored/killed-cluster.js';
import { useBrokers } from '../e2e/broker.js';
import { expectReplicated, expectWhole, startAll } from '../e2e/cluster-host.js';
import { eventually } from '../e2e/deadline.js';
import { RELEASES } from './old-releases.js';

const SET = await settings();
/** CI opens the oldest cluster, which needs every conversion. The newest is upgraded in upgrade.test.ts. */
const OLDEST = '0.2.0';

const brokers = useBrokers();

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
    await eventually(async () => {
      const { ranges } = await a.ask<RangesReport>('GET', '/kv/ranges');
      expect(ranges.map(({ level }) => level)).toEqual(ranges.map(() => RANGE_VERSION));
    });
    await expectReplicated(hosts);
    await expectStored(a.broker, name, 1);
    // The node that was behind is now needed for a majority, and serves from its own replicas.
    await b.broker.kill9();
    await expectFlow(c.broker, acknowledged);
    await expectEntries(c.dataDir, name);
  });
