/**
 * Five nodes in network namespaces, each with only some ranges of sessions, are cut off, killed and frozen while the
 * ranges split, merge and move. SHOALMQ_FAULTS_SECONDS=600 is the full run.
 */
import { describe, expect, it, onTestFinished } from 'vitest';
import { useNetnsCluster } from '../../support/cluster/netns/cluster.js';
import { lacksNamespaces } from '../../support/cluster/netns/required.js';
import { RoamingClients } from '../../support/cluster/roaming-clients.js';
import { WillClients } from '../../support/cluster/will-clients.js';
import { sleep } from '../../support/e2e/client/client.js';
import { expectReplicated, LARGE_QUEUES } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { HUNG_MS } from '../../support/hung.js';
import { causeFaults } from '../../support/long/netns/faults.js';
import { Reshaper, spreadSessions } from '../../support/long/spread.js';
import { randomFor, sized } from '../../support/seed.js';

/** New faults begin for this long. */
const DURATION_MS = Number(process.env.SHOALMQ_FAULTS_SECONDS ?? sized(20, 75)) * 1000;
const PAUSE_MS_MAX = 2_000;
/** These ids separate the publishers, the subscribers, the members of the shared group and the clients with wills. */
const SPLIT_IDS = ['b', 'flow/1', 'flow/3', 'g', 'reader-flow-1', 's', 'x'];

describe.skipIf(await lacksNamespaces())('sessions that are spread over five nodes', () => {
  const cluster = useNetnsCluster({ ...LARGE_QUEUES, 'storage.durability': 'flush' }, 5);
  const placement = randomFor('clients');
  const anywhere = () => cluster.targetOf(placement.pick(cluster.nodes));

  it(`through ${DURATION_MS / 1000} s of faults every acknowledged message arrives in order, and once at QoS 2`, {
    timeout: HUNG_MS + 2 * DURATION_MS,
  }, async () => {
    const { nodes } = cluster;
    await expectReplicated(nodes);
    await spreadSessions(nodes[0], { '': ['n1', 'n2', 'n3'], g: ['n3', 'n4', 'n5'], s: ['n1', 'n2', 'n4'] });
    const clients = new RoamingClients();
    for (const _ of [1, 2]) await clients.subscriber('flow', anywhere);
    await clients.sharedGroup('flow', anywhere);
    const wills = new WillClients();
    await clients.add(wills.watcher, 'wills', anywhere);
    wills.start(anywhere);
    for (const qos of [1, 2, 1, 2] as const) clients.publisher('flow', qos, anywhere);
    const random = randomFor('reshapes');
    const reshaper = new Reshaper(nodes, SPLIT_IDS, random);
    onTestFinished(() => reshaper.stop());
    reshaper.start(
      () => random.pick(nodes),
      () => sleep(random.between(0, PAUSE_MS_MAX)),
    );

    const faults = await causeFaults(cluster, clients, anywhere, DURATION_MS);
    await eventually(() => expect(Math.min(reshaper.done.split, reshaper.done.move)).toBeGreaterThan(0));
    await reshaper.stop();
    expect([...(await wills.settle()), ...(await clients.settle())]).toEqual([]);
    expect(nodes.flatMap(({ threadDeaths }) => threadDeaths)).toEqual([]);
    console.log(
      `five nodes: ${faults} faults, ${JSON.stringify(reshaper.done)}, ${clients.sent} messages, ${wills.dropped.length} wills; no client was without a session for longer than ${clients.absenceMs(100)} ms`,
    );
  });
});
