/** The link between two nodes in network namespaces breaks, while all other nodes and the clients reach both. */
import { describe, expect, it, onTestFinished } from 'vitest';
import type { Status } from '../../../src/admin/ops/health/routes.js';
import type { RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { MapLoad } from '../../support/cluster/map-load.js';
import { type NetnsCluster, useNetnsCluster } from '../../support/cluster/netns/cluster.js';
import type { NetnsNode } from '../../support/cluster/netns/node.js';
import { lacksNamespaces } from '../../support/cluster/netns/required.js';
import { RoamingClients } from '../../support/cluster/roaming-clients.js';
import { connect, unique } from '../../support/e2e/client/client.js';
import { expectReplicated, expectWhole, LARGE_QUEUES } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { timeOf, useMeasurements } from '../../support/long/measurements.js';

const FIRST_ERROR = 0x80;
const USE_ANOTHER_SERVER = 0x9c;
const SETTINGS = { ...LARGE_QUEUES, 'storage.durability': 'flush' };
const noNamespaces = await lacksNamespaces();

/** Returns the leading node of each range, by its service. A small cluster has one range of each. */
function leadersOf({ nodes }: NetnsCluster, asked = nodes[0]!): Promise<Record<string, NetnsNode>> {
  return eventually(async () => {
    const { ranges } = await asked.ask<RangesReport>('GET', '/kv/ranges');
    const nodeOf = (store: string) => nodes.find(({ name }) => store.endsWith(`@${name}`))!;
    return Object.fromEntries(ranges.map(({ service, leader }) => [service, nodeOf(leader!.name)]));
  });
}

/** Waits until a message of a new client on `node` is retained, and stored for the persistent subscribers. */
async function expectStored(cluster: NetnsCluster, node: NetnsNode): Promise<void> {
  await eventually(async () => {
    const client = await connect(cluster.targetOf(node), { version: 5, clean: false, expiry: 60 });
    const reasonCode = await client.publish('state', unique('value'), { qos: 1, retain: true });
    await client.disconnect();
    expect(reasonCode).toBeLessThan(FIRST_ERROR);
  });
}

describe.skipIf(noNamespaces).each([3, 5])('a broken link between leaders on %i nodes', size => {
  const cluster = useNetnsCluster(SETTINGS, size);
  const measured = useMeasurements(`a broken link on ${size} nodes`);

  it('moves all leaders to other nodes, is named by every node, and loses nothing', {
    tags: size === 3 ? ['smoke'] : [],
  }, async () => {
    const { nodes } = cluster;
    await expectReplicated(nodes);
    const { sessions, map, retained } = await leadersOf(cluster);
    const ends = [...new Set([sessions!, map!, retained!, ...nodes])].slice(0, 2);
    const load = new MapLoad(ends, { keys: 4, workers: 1, pauseMs: 200 });
    const clients = new RoamingClients();
    for (const node of ends) await clients.subscriber('flow', () => cluster.targetOf(node));
    for (const node of ends) clients.publisher('flow', 1, () => cluster.targetOf(node));

    await clients.underLightLoad(async () => {
      await clients.expectProgress();
      await cluster.network.cut([ends[0]!.place], [ends[1]!.place]);
      const took = await timeOf(() => Promise.all(ends.map(node => expectStored(cluster, node))));
      measured.push(`both ends store messages again after ${took}`);
      await eventually(async () => {
        const leaders = Object.values(await leadersOf(cluster, cluster.others(ends)[0]));
        expect(leaders.filter(node => ends.includes(node)).map(({ name }) => name)).toEqual([]);
      });
      await clients.expectProgress();
      await load.awaitWrites(ends);
      const [one, other] = ends.map(({ name }) => name);
      for (const node of nodes)
        await eventually(async () => {
          const { health, findings } = await node.ask<Status>('GET', '/api/v1/status');
          expect(findings.map(({ what }) => what).join('\n')).toMatch(
            new RegExp(`The link between (${one} and ${other}|${other} and ${one}) .*is broken`),
          );
          expect(health).toBe('red');
        });
    });

    expect(await clients.settle()).toEqual([]);
    await cluster.network.heal();
    await expectWhole(nodes);
    await load.expectLinearizable(ends[0]!);
    expect(nodes.flatMap(({ threadDeaths }) => threadDeaths)).toEqual([]);
  });
});

describe.skipIf(noNamespaces)('a broken link to a leader that may not move', () => {
  const cluster = useNetnsCluster(SETTINGS);
  const measured = useMeasurements('a broken link without a transfer');

  it.for(['sessions', 'retained'])(
    'sends away the publishers that need its %s, and no others',
    async service => {
      const { nodes } = cluster;
      await expectWhole(nodes);
      await expectReplicated(nodes);
      await nodes[0]!.ask('POST', '/kv/balancers', { name: 'leader-spread', running: false });
      const leader = (await leadersOf(cluster))[service]!;
      const [stranded, third] = cluster.others([leader]);
      const topic = unique('orders');
      const reader = await connect(cluster.targetOf(third!), { version: 5, clean: false, expiry: 600 });
      if (service === 'sessions') await reader.subscribe(topic, { qos: 1 });
      const target = cluster.targetOf(stranded!);
      // An idle range may elect another leader when a link breaks, so this client keeps the range busy.
      const served = await connect(cluster.targetOf(third!), { version: 5 });
      const idle = await connect(target, { version: 5 });
      const publishers = [await connect(target, { version: 4 }), await connect(target, { version: 5 })];

      const publish = () => {
        for (const client of [...publishers, served].filter(({ closed }) => closed === undefined))
          client.post(topic, 'waits', { qos: 1, retain: service === 'retained' });
      };
      const timer = setInterval(publish, 200);
      onTestFinished(() => clearInterval(timer));
      for (const client of publishers) await client.expect('puback');
      await cluster.network.cut([leader.place], [stranded!.place]);
      const ended = Promise.all(publishers.map(client => client.ended()));
      measured.push(`${service}: publishers are sent away after ${await timeOf(() => ended)}`);
      expect(publishers[1]!.unread.at(-1)).toMatchObject({
        cmd: 'disconnect',
        reasonCode: USE_ANOTHER_SERVER,
      });
      for (const client of [idle, served]) expect(client.closed).toBeUndefined();
      await expectStored(cluster, third!);
    },
  );
});
