import { join } from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import { RoamingClients } from '../../support/cluster/roaming-clients.js';
import {
  expectEntries,
  expectStored,
  SHORT_EXPIRY_MS,
  store,
  storeEntries,
} from '../../support/cluster/stored/contents.js';
import { settings } from '../../support/cluster/stored/data.js';
import { writeBreaker } from '../../support/e2e/breakage.js';
import { useBrokers } from '../../support/e2e/broker.js';
import { sleep } from '../../support/e2e/client/client.js';
import { ClusterHost, expectWhole, LARGE_QUEUES, PRODUCTION_TIMING } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { commandOf, lacksCommit, RELEASES } from '../../support/long/old-releases.js';
import { randomFor } from '../../support/seed.js';

const FIRST_RELEASE = RELEASES['0.1.0'];
const BETWEEN_MS = Number(process.env.SHOALMQ_BETWEEN_MS ?? 500);
/** The processes that migrate the data of node b die one after another, each after one of these numbers of writes. */
const WRITES = (process.env.SHOALMQ_WRITES ?? '10,6').split(',').map(Number);
const SET = { ...(await settings()), ...LARGE_QUEUES };

const brokers = useBrokers();

describe.skipIf(lacksCommit(FIRST_RELEASE))(`nodes of release ${FIRST_RELEASE}`, () => {
  let previous = '';
  beforeAll(() => {
    previous = commandOf(FIRST_RELEASE);
  });

  it('are upgraded together and bring their data into the cluster, although one crashes meanwhile', async () => {
    const breaker = writeBreaker();
    breaker.dieAfter(Number.POSITIVE_INFINITY);
    const hosts: ClusterHost[] = [];
    for (const name of ['a', 'b', 'c'])
      hosts.push(
        await ClusterHost.make(name, hosts[0], SET, {
          ...PRODUCTION_TIMING,
          ...(name === 'b' && breaker.env),
        }),
      );
    brokers.push(...hosts.map(({ broker }) => broker));
    hosts[0]!.dropBootstrapKey();
    const current = brokers[0]!.cli;
    for (const broker of brokers) broker.cli = previous;
    await Promise.all(brokers.map(broker => broker.start()));
    await expectWhole(hosts);
    await Promise.all(hosts.map(({ broker, name }) => store(broker, name)));
    await storeEntries(join(brokers[0]!.dataDir, 'data'), 'a');
    await sleep(SHORT_EXPIRY_MS);
    const clients = new RoamingClients();
    for (const { name, broker } of hosts) {
      await clients.subscriber(name, () => broker);
      for (const qos of [1, 2] as const) clients.publisher(name, qos, () => broker);
    }

    await sleep(BETWEEN_MS);
    await Promise.all(brokers.map(broker => broker.kill9()));
    for (const broker of brokers) broker.cli = current;
    const [a, b, c] = brokers;
    await Promise.all([a.launch(), c.launch()]);
    for (const writes of WRITES) {
      breaker.dieAfter(writes);
      await expect(b.launch()).rejects.toThrow('signal SIGKILL');
      expect(b.log()).not.toContain('the migration is complete');
    }
    breaker.dieAfter(Number.POSITIVE_INFINITY);
    await b.launch();
    await expectWhole(hosts);
    await eventually(async () => expect(await hosts[0]!.findings()).toEqual([]));
    const random = randomFor('upgrade');
    clients.move(() => random.pick(brokers));
    await clients.expectProgress();
    expect(await clients.settle()).toEqual([]);
    for (const [i, { name }] of hosts.entries()) await expectStored(brokers[(i + 1) % 3]!, name, 0);
    await expectEntries(join(brokers[1]!.dataDir, 'data'), 'a');
  });
});
