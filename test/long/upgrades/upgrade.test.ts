import { describe, expect, it } from 'vitest';
import type { RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { RANGE_VERSION } from '../../../src/storage/kv/replicated/records.js';
import { RoamingClients } from '../../support/cluster/roaming-clients.js';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker, useBrokers } from '../../support/e2e/broker.js';
import { connect, sleep } from '../../support/e2e/client/client.js';
import {
  ClusterHost,
  expectReplicated,
  expectSessionDictionary,
  expectWhole,
  LARGE_QUEUES,
  PRODUCTION_TIMING,
  startAll,
} from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { HUNG_MS } from '../../support/hung.js';
import { Broadcasts } from '../../support/long/broadcasts.js';
import { commandOf, commandOfNext, lacksCommit, PREVIOUS_RELEASE } from '../../support/long/old-releases.js';
import { CASES, randomFor } from '../../support/seed.js';

/** Each mixture of releases stays under load for this long. */
const BETWEEN_MS = Number(process.env.SHOALMQ_BETWEEN_MS ?? 1_000);
const ROUNDS = Number(process.env.SHOALMQ_ROUNDS ?? 1);
const IDLE_CLIENTS = Number(process.env.SHOALMQ_CLIENTS ?? 20);

const brokers = useBrokers();

async function makeHosts(...names: string[]): Promise<ClusterHost[]> {
  const hosts: ClusterHost[] = [];
  for (const name of names)
    hosts.push(await ClusterHost.make(name, hosts[0], LARGE_QUEUES, PRODUCTION_TIMING));
  brokers.push(...hosts.map(({ broker }) => broker));
  return hosts;
}

async function restartWith({ broker }: ClusterHost, cli: string): Promise<void> {
  await broker.stop();
  broker.cli = cli;
  await broker.launch();
}

/** Waits until the ranges of the map, the sessions and the retained messages all have `version`. */
async function expectRangeVersion(host: ClusterHost, version: number): Promise<void> {
  await eventually(async () => {
    const { ranges } = await host.ask<RangesReport>('GET', '/kv/ranges');
    // With more stores than replicas, the balancer may split a busy range.
    expect(ranges.length).toBeGreaterThanOrEqual(3);
    expect(ranges.map(({ level }) => level)).toEqual(ranges.map(() => version));
  });
}

describe.skipIf(lacksCommit(PREVIOUS_RELEASE))('a cluster of the previous release', () => {
  it('is upgraded node by node under load, also after a rollback, and no message is lost', {
    timeout: HUNG_MS + ROUNDS * (60_000 + 5 * BETWEEN_MS),
    tags: 'smoke',
  }, async () => {
    const previous = commandOf(PREVIOUS_RELEASE);
    const hosts = await makeHosts('a', 'b', 'c');
    const current = hosts[0].broker.cli;
    for (const { broker } of hosts) broker.cli = previous;
    hosts[0].broker.changed = { 'threads.apply': 2, 'threads.mqtt': 2 };
    await startAll(hosts);
    await expectWhole(hosts);
    await expectReplicated(hosts);

    const clients = new RoamingClients();
    const random = randomFor('upgrade');
    const anywhere = () => random.pick(hosts).broker;
    for (const group of ['live', 'stored']) {
      await clients.subscriber(group, anywhere);
      await clients.subscriber(group, anywhere);
      if (group === 'live') clients.listener(group, anywhere);
      for (const qos of [1, 2] as const) clients.publisher(group, qos, anywhere);
    }
    for (let i = 0; i < IDLE_CLIENTS; i++)
      if (i % 2 === 0) await clients.subscriber('idle', anywhere);
      else clients.listener('idle', anywhere);

    const broadcasts = new Broadcasts(brokers);
    await broadcasts.subscribe();
    await broadcasts.send();

    // Each stop and each mixture of releases meets the full load. Only the search keeps it up in between.
    const whileWaiting = (work: () => Promise<void>) => (CASES > 1 ? work() : clients.underLightLoad(work));
    const replace = async (host: ClusterHost, cli: string) => {
      await host.broker.stop();
      host.broker.cli = cli;
      await whileWaiting(async () => {
        await host.broker.launch();
        await expectWhole(hosts);
        await expectReplicated(hosts);
        await broadcasts.send();
        await expectTakeovers(hosts);
      });
      await Promise.all([clients.expectProgress(), sleep(BETWEEN_MS)]);
    };
    for (let round = 0; round < ROUNDS; round++)
      for (const cli of [current, previous]) await replace(hosts[round % hosts.length], cli);
    for (const host of hosts) await replace(host, current);
    await whileWaiting(() => expectRangeVersion(hosts[0], RANGE_VERSION));
    await broadcasts.send();
    // This node reads both formats from its disk.
    await replace(hosts[0], current);
    await broadcasts.expectAllDelivered();
    expect(await clients.settle()).toEqual([]);
    console.log(
      `${clients.sent} messages; ${clients.absencesMs.length} absences, p50 ${clients.absenceMs(50)} ms, p99 ${clients.absenceMs(99)} ms`,
    );
  });
});

describe.skipIf(lacksCommit(PREVIOUS_RELEASE))('a standalone node of the previous release', () => {
  for (const stores of [1, 2])
    it(`is upgraded at its start with the sessions of ${stores} stores, and cannot go back`, {
      tags: stores === 1 ? ['smoke'] : [],
    }, async () => {
      const broker = new Broker({ set: { 'threads.apply': stores, 'threads.mqtt': 1, 'admin.port': 0 } });
      brokers.push(broker);
      const [current, previous] = [broker.cli, commandOf(PREVIOUS_RELEASE)];
      const session = { version: 4, clientId: 'reader', clean: false } as const;
      broker.cli = previous;
      await broker.start();
      const reader = await connect(broker, session);
      await reader.subscribe('news', { qos: 1 });
      await reader.disconnect();
      for (const text of ['before the upgrade', 'after the upgrade']) {
        await (await connect(broker, { version: 5 })).publish('news', text, { qos: 1 });
        await broker.kill9();
        if (broker.cli === current) {
          broker.cli = previous;
          await expect(broker.launch()).rejects.toThrow('SHOAL_STORAGE_VERSION');
        }
        broker.cli = current;
        await broker.launch();
      }
      const returned = await connect(broker, session);
      expect(await returned.receiveTexts(2)).toEqual(['before the upgrade', 'after the upgrade']);
    });
});

/** Checks that client ids move between all pairs of nodes. Several ids make every node a registrar. */
async function expectTakeovers(hosts: readonly ClusterHost[]): Promise<void> {
  await expectSessionDictionary(hosts);
  for (let id = 0; id < 9; id++) {
    const options = { version: 5, clientId: `moving-${id}` } as const;
    const old = await connect(hosts[id % 3].broker, options);
    const next = await connect(hosts[(id + 1 + (id % 2)) % 3].broker, options);
    await old.ended();
    await next.disconnect();
  }
}

describe('a later release with new commands and frames', () => {
  it('uses them once all nodes know them, and then no node can be downgraded', async () => {
    const next = commandOfNext();
    const hosts = await makeHosts('a', 'b');
    const [a, b] = hosts;
    const current = a.broker.cli;
    b.broker.cli = next;
    await a.broker.start();
    await b.broker.start();
    await expectWhole(hosts);
    const expectDelivery = async (text: string) => {
      const subscriber = await connect(a.broker, {
        version: 5,
        clientId: 'reader',
        clean: false,
        expiry: 60,
      });
      await subscriber.subscribe('versions', { qos: 1, rh: 2 });
      const publisher = await connect(b.broker, { version: 5 });
      await publisher.publish('versions', text, { qos: 1, retain: true });
      expect(await subscriber.receiveTexts(1)).toEqual([text]);
      await subscriber.disconnect();
    };
    await expectRangeVersion(b, RANGE_VERSION);
    await expectDelivery('between two releases');
    await restartWith(a, next);
    await expectRangeVersion(b, RANGE_VERSION + 1);
    await expectDelivery('within the next release');
    await expect(restartWith(a, current)).rejects.toThrow('this release supports only up to');
    await restartWith(a, next);
    await expectWhole(hosts);
    await expectDelivery('after the refused downgrade');
  });
});

it.skipIf(lacksCommit(PREVIOUS_RELEASE))(
  'a job queue works between releases, and takes an order after the upgrade',
  async () => {
    const previous = commandOf(PREVIOUS_RELEASE);
    const hosts = await makeHosts('a', 'b', 'c');
    const current = hosts[0].broker.cli;
    hosts[0].broker.cli = hosts[1].broker.cli = previous;
    await startAll(hosts.slice(0, 2));
    await hosts[2].broker.start();
    await expectReplicated(hosts);
    const api = new ApiClient(hosts[2].broker);
    const declare = (order: string) => api.status('PUT /api/v1/queues/crew', { filter: 'jobs', order });
    const workOnEachNode = async () => {
      for (const { broker, name } of hosts) {
        await eventually(async () =>
          expect((await api.send('GET /api/v1/queues/crew')).body).toMatchObject({
            state: 'running',
            members: 0,
            depth: { messages: 0 },
          }),
        );
        const worker = await connect(broker, { version: 4 });
        await worker.subscribe('$share/crew/jobs', { qos: 1 });
        await worker.publish('jobs', name, { qos: 1 });
        await worker.receive({ payload: name });
        await worker.disconnect();
      }
    };
    expect([await declare('topic'), await declare('none')]).toEqual([409, 200]);
    // After the second restart at the latest, a node of this release runs the queue for a worker on an older one.
    for (const [at, cli] of [previous, current, current].entries()) {
      await workOnEachNode();
      await restartWith(hosts[at % 2]!, cli);
      await expectReplicated(hosts);
    }
    await eventually(async () => expect(await declare('topic')).toBe(200));
    await workOnEachNode();
  },
);
