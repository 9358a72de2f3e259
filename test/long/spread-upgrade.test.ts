/**
 * Five nodes of release 0.2.0, with a tenant that was split by hand, are upgraded one by one under load. The tenant
 * is then merged, the version rises, the learners go, and the tenant splits by itself.
 */
import { describe, expect, it } from 'vitest';
import { RANGE_VERSION } from '../../src/kv/replicated/records.js';
import { RoamingClients } from '../cluster/roaming-clients.js';
import { useBrokers } from '../e2e/broker.js';
import { ClusterHost, expectReplicated, expectWhole, LARGE_QUEUES, startAll } from '../e2e/cluster-host.js';
import { eventually } from '../e2e/deadline.js';
import { randomFor } from '../seed.js';
import { commandOf, lacksCommit, SECOND_RELEASE } from './old-releases.js';
import { expectNoLearners, rangesOf } from './spread.js';

const IDLE_CLIENTS = 30;

const brokers = useBrokers();

describe.skipIf(lacksCommit(SECOND_RELEASE))(`five nodes of release ${SECOND_RELEASE}`, () => {
  it('are upgraded under load until their sessions are spread, and no message is lost', async () => {
    const hosts: ClusterHost[] = [];
    for (const name of 'abcde') hosts.push(await ClusterHost.make(name, hosts[0], LARGE_QUEUES));
    brokers.push(...hosts.map(({ broker }) => broker));
    const [a] = hosts;
    const current = a.broker.cli;
    for (const { broker } of hosts) broker.cli = commandOf(SECOND_RELEASE);
    await startAll(hosts);
    await expectWhole(hosts);
    await expectReplicated(hosts);

    const clients = new RoamingClients();
    const random = randomFor('upgrade');
    const anywhere = () => random.pick(hosts).broker;
    for (const _ of [1, 2]) await clients.subscriber('flow', anywhere);
    await clients.sharedGroup('flow', anywhere);
    for (let count = 0; count < IDLE_CLIENTS; count++) await clients.subscriber('idle', anywhere);
    await eventually(async () => {
      const ranges = await rangesOf(a);
      if (ranges.length === 1) await a.ask('POST', '/kv/split', { range: ranges[0].id, key: 'default/g' });
      expect(ranges).toHaveLength(2);
    });
    for (const qos of [1, 2] as const) clients.publisher('flow', qos, anywhere);

    for (const { broker } of hosts) {
      await expectReplicated(hosts);
      await clients.expectProgress();
      // The way back is open as long as one old node runs.
      for (const { level, members } of await rangesOf(a))
        expect([level < RANGE_VERSION, members.length]).toEqual([true, hosts.length]);
      await broker.stop();
      broker.cli = current;
      await broker.launch();
      await expectWhole(hosts);
    }
    await clients.expectProgress();
    const absences = clients.absencesMs.length;
    await a.ask('POST', '/kv/rules', { set: { learners: 0, spreadSessions: 10 } });
    await eventually(async () => expect((await expectNoLearners(a)).length).toBeGreaterThan(1));
    await clients.expectProgress();
    expect(await clients.settle()).toEqual([]);
    expect(clients.absencesMs, 'only restarts disconnect clients').toHaveLength(absences);
    console.log(`upgrade of five nodes: ${clients.sent} messages, ${absences} absences`);
  });
});
