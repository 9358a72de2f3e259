/** Causes faults in a cluster in network namespaces, while clients move between its nodes. */
import { TIMINGS } from '../../../../src/common/base/timings.js';
import { type NetnsCluster, placesOf } from '../../cluster/netns/cluster.js';
import type { Choice, RoamingClients } from '../../cluster/roaming-clients.js';
import { sleep } from '../../e2e/client/client.js';
import { randomFor } from '../../seed.js';
import type { SeededRandom } from '../../sim/random.js';

/** Many faults outlast the detection of a dead node. */
const FAULT_MS_MAX = 0.8 * TIMINGS.refuseAfterMs;
/** Clients move on before a node refuses the messages that wait for a majority. */
const CONNECTED_MS_MAX = 0.3 * TIMINGS.refuseAfterMs;

/** Kills, freezes and cuts off one node after another for `durationMs`. Returns the number of faults. */
export async function causeFaults(
  cluster: NetnsCluster,
  clients: RoamingClients,
  anywhere: Choice,
  durationMs: number,
): Promise<number> {
  const random = randomFor('faults');
  const endMs = performance.now() + durationMs;
  let faults = 0;
  do {
    const repair = await strike(cluster, random);
    for (let leftMs = random.between(0, FAULT_MS_MAX); leftMs > 0;) {
      const connectedMs = random.between(0, CONNECTED_MS_MAX);
      await sleep(connectedMs);
      leftMs -= connectedMs;
      clients.move(anywhere);
    }
    await repair();
    faults++;
    await Promise.all([clients.expectProgress(), sleep(random.between(0, CONNECTED_MS_MAX))]);
  } while (performance.now() < endMs);
  return faults;
}

/** Causes one fault, and returns a function that repairs it. */
async function strike(cluster: NetnsCluster, random: SeededRandom): Promise<() => Promise<void>> {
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
