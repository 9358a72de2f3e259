/** One of three nodes in network namespaces is cut off from the others, while clients still reach all of them. */
import { describe, expect, it } from 'vitest';
import { MapLoad } from '../support/cluster/map-load.js';
import { useNetnsCluster } from '../support/cluster/netns/cluster.js';
import { lacksNamespaces } from '../support/cluster/netns/required.js';
import { RoamingClients } from '../support/cluster/roaming-clients.js';
import { attempt, connect } from '../support/e2e/client/client.js';
import { expectReplicated, expectWhole, LARGE_QUEUES } from '../support/e2e/cluster-host.js';
import { eventually } from '../support/e2e/deadline.js';

const SERVER_UNAVAILABLE = 0x88;

describe.skipIf(await lacksNamespaces())('a cut that isolates the leader of the sessions', () => {
  const cluster = useNetnsCluster({ ...LARGE_QUEUES, 'storage.durability': 'flush' });

  it('leaves the majority working and the minority refusing, and loses nothing', async () => {
    const { nodes } = cluster;
    await expectReplicated(nodes);
    const isolated = await eventually(async () => {
      const { ranges } = await nodes[0].ask('GET', '/kv/ranges');
      const { leader } = ranges.find(({ service }) => service === 'sessions');
      return nodes.find(({ name }) => leader.name === `apply-0@${name}`);
    });
    const majority = cluster.others([isolated]);
    const load = new MapLoad(nodes, { keys: 4, workers: 1, pauseMs: 20 });
    const clients = new RoamingClients();
    const at = node => () => cluster.targetOf(node);
    await clients.subscriber('flow', at(isolated));
    for (const qos of [1, 2] as const) clients.publisher('flow', qos, at(isolated));
    await clients.expectProgress();
    await load.awaitWrites(nodes);

    await cluster.isolate([isolated]);
    clients.move(at(majority[0]));
    const stranded = await attempt(cluster.targetOf(isolated), { version: 5, clean: false, expiry: 60 });
    expect(stranded.connack.reasonCode).toBe(SERVER_UNAVAILABLE);
    for (const node of majority)
      await eventually(async () =>
        expect((await node.members()).lost).toMatchObject([{ name: isolated.name }]),
      );
    await clients.expectProgress();
    await load.awaitWrites(majority);
    await (await connect(cluster.targetOf(majority[1]))).publish('state', 'new', { qos: 1, retain: true });

    await cluster.network.heal();
    await expectWhole(nodes);
    await expectReplicated(nodes);
    clients.move(at(isolated));
    await clients.expectProgress();
    await load.awaitWrites(nodes);
    const reader = await connect(cluster.targetOf(isolated));
    await reader.subscribe('state');
    await reader.receive({ payload: 'new', retain: true });
    expect(await clients.settle()).toEqual([]);
    await load.expectLinearizable(isolated);
    expect(nodes.flatMap(({ threadDeaths }) => threadDeaths)).toEqual([]);
  });
});
