/**
 * Three nodes in network namespaces are cut off, killed and frozen, while persistent clients reach all of them and move
 * between them. Nothing acknowledged is lost, order holds, and QoS 2 messages and wills arrive exactly once.
 *
 * `SHOALMQ_FAULTS_SECONDS=600` makes a long run.
 */
import { describe, expect, it } from 'vitest';
import { useNetnsCluster } from '../../support/cluster/netns/cluster.js';
import { lacksNamespaces } from '../../support/cluster/netns/required.js';
import { RoamingClients } from '../../support/cluster/roaming-clients.js';
import { WillClients } from '../../support/cluster/will-clients.js';
import { expectReplicated, LARGE_QUEUES } from '../../support/e2e/cluster-host.js';
import { HUNG_MS } from '../../support/hung.js';
import { causeFaults } from '../../support/long/netns/faults.js';
import { randomFor } from '../../support/seed.js';

/** New faults begin for this long. */
const DURATION_MS = Number(process.env.SHOALMQ_FAULTS_SECONDS ?? 20) * 1000;

describe.skipIf(await lacksNamespaces())('sessions on three nodes in network namespaces', () => {
  const cluster = useNetnsCluster({ ...LARGE_QUEUES, 'storage.durability': 'flush' });
  const placement = randomFor('clients');
  const anywhere = () => cluster.targetOf(placement.pick(cluster.nodes));

  it(`through ${DURATION_MS / 1000} s of faults every acknowledged message arrives in order, and once at QoS 2`, {
    timeout: HUNG_MS + 2 * DURATION_MS,
  }, async () => {
    await expectReplicated(cluster.nodes);
    const clients = new RoamingClients();
    for (const _ of [1, 2]) await clients.subscriber('flow', anywhere);
    await clients.sharedGroup('flow', anywhere);
    const wills = new WillClients();
    await clients.add(wills.watcher, 'wills', anywhere);
    wills.start(anywhere);
    for (const qos of [1, 2, 1, 2] as const) clients.publisher('flow', qos, anywhere);
    const faults = await causeFaults(cluster, clients, anywhere, DURATION_MS);
    expect([...(await wills.settle()), ...(await clients.settle())]).toEqual([]);
    expect(cluster.nodes.flatMap(({ threadDeaths }) => threadDeaths)).toEqual([]);
    console.log(
      `roaming with cuts: ${faults} faults, ${clients.sent} messages, ${wills.dropped.length} wills; no client was without a session for longer than ${clients.absenceMs(100)} ms`,
    );
  });
});
