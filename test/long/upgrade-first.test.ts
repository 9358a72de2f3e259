/**
 * Nodes of the first release are replaced by today's on the directories that they have. They were brokers for themselves within
 * one cluster, so each brings sessions and retained messages of its own; clients go on at all of them meanwhile.
 * SHOALMQ_WRITES says when the process dies that takes them over.
 */
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import { packageVersion } from '../../src/node/process/version.js';
import { Wanderers } from '../cluster/roaming-clients.js';
import { settings, unpack } from '../cluster/stored/data.js';
import { expectEntries, expectStored, store, storeEntries } from '../cluster/stored/holdings.js';
import { writeBreaker } from '../e2e/breakage.js';
import { Broker, useBrokers } from '../e2e/broker.js';
import { sleep } from '../e2e/client/client.js';
import { ClusterHost, eventually, expectWhole, NEWS_MS, SEED_MS } from '../e2e/cluster-host.js';
import { commandOf, FIRST_RELEASE, missing } from './old-releases.js';

/** What is stored for a second is gone then. */
const BRIEF_MS = 2_000;
const BETWEEN_MS = Number(process.env.SHOALMQ_BETWEEN_MS ?? 500);
/** The process that takes over what b has dies after so many writes of a thread, and so do those after it. */
const WRITES = (process.env.SHOALMQ_WRITES ?? '10,6').split(',').map(Number);
const SET = {
  ...(await settings()),
  'limits.queueMessagesMax': 1_000_000,
  'limits.queueBytesMax': 1_000_000_000,
};
const REASON = missing(FIRST_RELEASE);

const brokers = useBrokers();

describe.skipIf(REASON !== undefined)(`from release ${FIRST_RELEASE}${REASON ? `: ${REASON}` : ''}`, () => {
  let former = '';
  beforeAll(() => {
    former = commandOf(FIRST_RELEASE);
  });

  it('node after node, and one dies on the way: what each had is the cluster’s, and no message is lost', async () => {
    const breaker = writeBreaker();
    breaker.dieAfter(Number.POSITIVE_INFINITY);
    const hosts: ClusterHost[] = [];
    for (const name of ['a', 'b', 'c'])
      hosts.push(await ClusterHost.make(name, hosts[0], SET, name === 'b' ? breaker.env : {}));
    brokers.push(...hosts.map(({ broker }) => broker));
    const current = brokers[0]!.cli;
    for (const broker of brokers) broker.cli = former;
    await Promise.all(brokers.map(broker => broker.start()));
    await expectWhole(hosts, SEED_MS);
    await Promise.all(hosts.map(({ broker, name }) => store(broker, name)));
    await storeEntries(join(brokers[0]!.dataDir, 'data'), 'a');
    await sleep(BRIEF_MS);
    const clients = new Wanderers();
    for (const { name, broker } of hosts) {
      await clients.subscriber(name, () => broker);
      for (const qos of [1, 2] as const) clients.publisher(name, qos, () => broker);
    }

    for (const { name, broker } of hosts) {
      await sleep(BETWEEN_MS);
      await broker.stop();
      broker.cli = current;
      if (name === 'b')
        for (const writes of WRITES) {
          breaker.dieAfter(writes);
          await expect(broker.launch()).rejects.toThrow('signal SIGKILL');
          expect(broker.log()).not.toContain('all is taken over');
        }
      breaker.dieAfter(Number.POSITIVE_INFINITY);
      await broker.launch();
      if (name === 'a') await expectToldOf(hosts);
    }
    await expectWhole(hosts, SEED_MS);
    await eventually(NEWS_MS, async () => expect(await hosts[0]!.findings()).toEqual([]));
    clients.move(() => brokers[Math.floor(Math.random() * brokers.length)]!);
    await sleep(BETWEEN_MS);
    expect(await clients.settle()).toEqual([]);
    for (const [i, { name }] of hosts.entries()) await expectStored(brokers[(i + 1) % 3]!, name, 0);
    await expectEntries(join(brokers[1]!.dataDir, 'data'), 'a');
  });

  it('and back to what a node had then, as docs/upgrade.md says', async () => {
    const broker = new Broker({ set: { ...SET, 'threads.mqtt': 1 } });
    brokers.push(broker);
    broker.prepare = dataDir => unpack('2', dataDir);
    await broker.start();
    await broker.stop();
    broker.cli = former;
    await expect(broker.launch()).rejects.toThrow('SHOAL_STORAGE_VERSION');
    const dataDir = join(broker.dataDir, 'data');
    rmSync(join(dataDir, 'ranges'), { recursive: true });
    writeFileSync(join(dataDir, 'version'), '2\n');
    await broker.launch();
    await expectStored(broker, '2', 0);
  });
});

/** The first of today's says who is not, in the log and by the doctor. */
async function expectToldOf([first]: readonly ClusterHost[]): Promise<void> {
  await eventually(NEWS_MS, async () => {
    expect(first!.broker.log().match(/that node runs an older release/g) ?? []).toHaveLength(2);
    const findings = await first!.findings();
    expect(findings.map(({ what }) => what)).toContainEqual(
      expect.stringContaining('b, c run an older release of ShoalMQ'),
    );
    const versions = findings.find(({ what }) => what.startsWith('The hosts run different versions'))?.what;
    expect(versions).toContain(`${packageVersion()} on a `);
    expect(versions).toContain('0.1.0 on b ');
    expect(findings.filter(({ severity }) => severity === 'wrong')).toEqual([]);
  });
}
