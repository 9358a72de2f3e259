/**
 * Generated loads on nodes with a memory limit. Each depends only on the seed and its name, so `-t NAME` replays it.
 *
 * Loads need the cores for themselves, or the nodes' time-outs refuse messages.
 */
import { describe, it } from 'vitest';
import { type Broker, useBroker } from '../../support/e2e/broker.js';
import { TRANSPORTS } from '../../support/e2e/client/wire.js';
import { PRODUCTION_TIMING, useCluster } from '../../support/e2e/cluster-host.js';
import { drawLoad, FIXED_LOADS, MEMORY_BYTES_MAX, PACKET_BYTES_MAX } from '../../support/model/loads/load.js';
import { playLoad } from '../../support/model/loads/play.js';
import { lacksProc } from '../../support/requirements.js';
import { cases, randomFor } from '../../support/seed.js';

const SETTINGS = { 'node.memoryBytesMax': MEMORY_BYTES_MAX, 'limits.packetBytesMax': PACKET_BYTES_MAX };

function playLoads(prefix: string, count: number, nodeCount: number, nodes: () => readonly Broker[]): void {
  const numbers = Array.from({ length: count }, (_, number) => String(number).padStart(3, '0'));
  for (const key of [...numbers, ...Object.keys(FIXED_LOADS)]) {
    const name = `${prefix}-${key}`;
    const load = FIXED_LOADS[key] ?? drawLoad(randomFor(name), nodeCount);
    it(`${name} ${JSON.stringify(load)}`, async ({ annotate }) => {
      const peakBytes = await playLoad(nodes(), name, load);
      await annotate(`peak: ${Math.round(peakBytes / 2 ** 20)} MiB`);
    });
  }
}

// The loads keep all cores busy, so shortened time-outs would refuse their messages.
describe.skipIf(lacksProc())('loads on one node', () => {
  const broker = useBroker({ set: SETTINGS, transports: TRANSPORTS, env: PRODUCTION_TIMING });
  playLoads('lone', cases(7), 1, () => [broker]);
});

describe.skipIf(lacksProc())('loads on three nodes', () => {
  const hosts = useCluster(SETTINGS, PRODUCTION_TIMING, 3, TRANSPORTS);
  playLoads('cluster', cases(3), 3, () => hosts.map(({ broker }) => broker));
});
