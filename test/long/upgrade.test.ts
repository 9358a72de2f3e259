/**
 * A cluster of an earlier release is upgraded node by node while clients keep working, and some nodes are downgraded on the
 * way. SHOALMQ_ROUNDS, SHOALMQ_BETWEEN_MS and SHOALMQ_CLIENTS make the test longer and larger.
 */
import { basename, join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { DataFile } from '../../src/kv/io/data-file.js';
import { PAGE_BYTES } from '../../src/kv/io/page-size.js';
import { logFilesIn } from '../../src/kv/io/redo-log.js';
import { RANGE_VERSION } from '../../src/kv/replicated/records.js';
import type { RangesReport } from '../../src/ops/storage/ranges.js';
import { runInProcess } from '../cli/in-process.js';
import { RoamingClients } from '../cluster/roaming-clients.js';
import { Broker, useBrokers } from '../e2e/broker.js';
import { connect, sleep } from '../e2e/client/client.js';
import {
  ClusterHost,
  expectReplicated,
  expectSessionDictionary,
  expectWhole,
  LARGE_QUEUES,
  PRODUCTION_TIMING,
  startAll,
} from '../e2e/cluster-host.js';
import { eventually, until } from '../e2e/deadline.js';
import { HUNG_MS } from '../hung.js';
import { CASES, randomFor } from '../seed.js';
import { Broadcasts } from './broadcasts.js';
import {
  commandOf,
  commandOfNext,
  EIGHTH_RELEASE,
  FIFTH_RELEASE,
  FOURTH_RELEASE,
  lacksCommit,
  NINTH_RELEASE,
  SEVENTH_RELEASE,
  SIXTH_RELEASE,
  TENTH_RELEASE,
  THIRD_RELEASE,
} from './old-releases.js';

/** Each mixture of releases stays under load for this long. */
const BETWEEN_MS = Number(process.env.SHOALMQ_BETWEEN_MS ?? 1_000);
const ROUNDS = Number(process.env.SHOALMQ_ROUNDS ?? 1);
const IDLE_CLIENTS = Number(process.env.SHOALMQ_CLIENTS ?? 20);
/** The balancers of a new node have run several times after this long. Nothing shows that they have decided not to act. */
const BALANCERS_MS = 5_000;
const RELEASES = [
  THIRD_RELEASE,
  FOURTH_RELEASE,
  FIFTH_RELEASE,
  SIXTH_RELEASE,
  SEVENTH_RELEASE,
  EIGHTH_RELEASE,
  NINTH_RELEASE,
  TENTH_RELEASE,
];
const releasesSince = (first: string) => RELEASES.slice(RELEASES.indexOf(first));

/** CI builds only the last release. */
const tagsOf = (release: string) => (release === RELEASES.at(-1) ? ['smoke'] : []);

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

describe.each(RELEASES)('a cluster of release %s', release => {
  it.skipIf(lacksCommit(release))(
    'is upgraded node by node under load, and no message is lost',
    { timeout: HUNG_MS + ROUNDS * (60_000 + 5 * BETWEEN_MS), tags: tagsOf(release) },
    async () => {
      const previous = commandOf(release);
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
    },
  );
});

describe.each(releasesSince(SIXTH_RELEASE))('a lone node of release %s', release => {
  for (const stores of [1, 2])
    it.skipIf(lacksCommit(release))(
      `goes back with the sessions of ${stores} stores`,
      { tags: tagsOf(release) },
      async () => {
        const broker = new Broker({ set: { 'threads.apply': stores, 'threads.mqtt': 1, 'admin.port': 0 } });
        brokers.push(broker);
        const session = { version: 4, clientId: 'reader', clean: false } as const;
        const previous = commandOf(release);
        for (const [at, cli] of [previous, broker.cli, previous].entries()) {
          broker.cli = cli;
          await (at === 0 ? broker.start() : broker.launch());
          const reader = await connect(broker, session);
          if (at === 0) await reader.subscribe('news', { qos: 1 });
          else expect(await reader.receiveTexts(1)).toEqual([`of run ${at - 1}`]);
          await reader.disconnect();
          if (cli !== previous && stores > 1) await sleep(BALANCERS_MS);
          await (await connect(broker, { version: 5 })).publish('news', `of run ${at}`, { qos: 1 });
          await broker.kill9();
        }
      },
    );

  it.skipIf(lacksCommit(release))('goes back after a compaction into large pages', async () => {
    const broker = new Broker({ set: { 'admin.port': 0 } });
    brokers.push(broker);
    broker.cli = commandOf(release);
    await broker.start();
    const state = 'on'.padEnd(20_000);
    await (await connect(broker, { version: 5 })).publish('state', state, { qos: 1, retain: true });
    await broker.stop();
    await runInProcess(['storage', 'compact', '--set', 'storage.pages=large'], broker.dataDir);
    const file = new DataFile(join(broker.dataDir, 'data/ranges'), true, { isReadOnly: true });
    expect(file.sizes().pageBytes).toBe(PAGE_BYTES.large);
    await file.close();
    await broker.launch();
    const reader = await connect(broker, { version: 5 });
    await reader.subscribe('state', { qos: 1 });
    expect(await reader.receiveTexts(1)).toEqual([state]);
  });

  it.skipIf(lacksCommit(release))(
    'goes back after a kill under a load that gives a new node segments',
    async () => {
      const session = { version: 4, clientId: 'reader', clean: false } as const;
      const [upgraded, fresh] = [0, 1].map(
        () => new Broker({ set: { 'threads.apply': 1, 'admin.port': 0 } }),
      );
      brokers.push(upgraded, fresh);
      const [current, previous] = [upgraded.cli, commandOf(release)];
      upgraded.cli = previous;
      await Promise.all([upgraded.start(), fresh.start()]);
      for (const broker of [upgraded, fresh]) {
        const reader = await connect(broker, session);
        await reader.subscribe('news', { qos: 1 });
        await reader.disconnect();
      }
      await upgraded.stop();
      upgraded.cli = current;
      await upgraded.launch();
      const publishers = await Promise.all([upgraded, fresh].map(broker => connect(broker, { version: 5 })));
      const logOf = ({ dataDir }: Broker) =>
        logFilesIn(join(dataDir, 'data/ranges')).map(file => basename(file));
      const sent: string[] = [];
      await until('the new node has two segments', async () => {
        for (let left = 10; left > 0; left--) {
          sent.push(`${sent.length}`.padEnd(60_000));
          await Promise.all(publishers.map(one => one.publish('news', sent.at(-1)!, { qos: 1 })));
        }
        return logOf(fresh).includes('redo.2');
      });
      // Segments came with release 0.8.0.
      if (releasesSince(EIGHTH_RELEASE).includes(release)) expect(logOf(upgraded)).toContain('redo.1');
      else expect(logOf(upgraded)).toEqual(['redo.log']);
      upgraded.cli = previous;
      for (const broker of [upgraded, fresh]) {
        await broker.kill9();
        await broker.launch();
        const received = await (await connect(broker, session)).receiveTexts(sent.length);
        expect(received.map(Number)).toEqual(sent.map(Number));
      }
    },
  );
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
