/**
 * Three nodes in network namespaces are cut off, killed and frozen, while persistent clients reach all of them and move
 * between them. Nothing acknowledged is lost, order holds, and QoS 2 messages and wills arrive exactly once.
 */
import { describe, expect, it } from 'vitest';
import { TIMINGS } from '../../src/base/timings.js';
import { placesOf, useNetnsCluster } from '../cluster/netns/cluster.js';
import { lacksNamespaces } from '../cluster/netns/required.js';
import { RoamingClients } from '../cluster/roaming-clients.js';
import { WillClients } from '../cluster/will-clients.js';
import { sleep } from '../e2e/client/client.js';
import { expectReplicated, LARGE_QUEUES } from '../e2e/cluster-host.js';
import { HUNG_MS } from '../hung.js';
import { randomFor } from '../seed.js';

/** New faults begin for this long. */
const DURATION_MS = Number(process.env.SHOALMQ_FAULTS_SECONDS ?? 20) * 1000;
/** Many faults outlast the detection of a dead node. */
const FAULT_MS_MAX = 0.8 * TIMINGS.refuseAfterMs;
/** Clients move on before a node refuses the messages that wait for a majority. */
const CONNECTED_MS_MAX = 0.3 * TIMINGS.refuseAfterMs;

describe.skipIf(await lacksNamespaces())('sessions on three nodes in network namespaces', () => {
  const cluster = useNetnsCluster({ ...LARGE_QUEUES, 'storage.durability': 'flush' });
  const random = randomFor('faults');
  const placement = randomFor('clients');
  const anywhere = () => cluster.targetOf(placement.pick(cluster.nodes));

  /** Causes one fault, and returns a function that repairs it. */
  async function strike(): Promise<() => Promise<void>> {
    const victim = random.pick(cluster.nodes);
    const draw = random.fraction();
    if (draw < 0.2) {
      await victim.kill9();
      return () => victim.start();
    }
    if (draw < 0.4) {
      victim.signal('SIGSTOP');
      return async () => victim.signal('SIGCONT');
    }
    if (draw < 0.6) await cluster.network.dropFrom(victim.place, placesOf(cluster.others([victim])));
    else await cluster.isolate([victim]);
    return () => cluster.network.heal();
  }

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
    const endMs = performance.now() + DURATION_MS;
    let faults = 0;
    do {
      const repair = await strike();
      for (let leftMs = random.between(0, FAULT_MS_MAX); leftMs > 0; ) {
        const connectedMs = random.between(0, CONNECTED_MS_MAX);
        await sleep(connectedMs);
        leftMs -= connectedMs;
        clients.move(anywhere);
      }
      await repair();
      faults++;
      await Promise.all([clients.expectProgress(), sleep(random.between(0, CONNECTED_MS_MAX))]);
    } while (performance.now() < endMs);
    expect([...(await wills.settle()), ...(await clients.settle())]).toEqual([]);
    expect(cluster.nodes.flatMap(({ threadDeaths }) => threadDeaths)).toEqual([]);
    console.log(
      `roaming with cuts: ${faults} faults, ${clients.sent} messages, ${wills.dropped.length} wills; no client was without a session for longer than ${clients.absenceMs(100)} ms`,
    );
  });
});
