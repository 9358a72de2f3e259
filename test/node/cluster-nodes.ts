import type { Env } from '../../src/base/env.js';
import { loadConfig } from '../../src/config/config.js';
import { ClientIds } from '../../src/node/cluster/client-ids.js';
import { type Cluster, makeCluster } from '../../src/node/cluster/cluster.js';
import { StoredData } from '../../src/node/cluster/stored-data.js';
import { SessionDict } from '../../src/session-dict/session-dict.js';
import type { RelayWire } from '../../src/store/relay/main-side.js';
import { KvRelay } from '../../src/store/relay/relay.js';
import { randomFor } from '../seed.js';

const nothing = () => undefined;
const random = randomFor('cluster nodes');

/** For a cluster without stores. */
export const NO_THREADS: RelayWire = { send: nothing, congested: () => false, depthBytes: () => 0 };

/** For a cluster that holds no data. */
export const noData = () => ({
  data: new StoredData(new Map([['', new KvRelay(envAhead(0), NO_THREADS)]])),
  fullDisk: nothing,
  setRefusing: nothing,
});

/** For a cluster without clients. */
export function noClients(env: Env): ClientIds {
  return new ClientIds(new SessionDict(nothing), env, [], nothing);
}

/** Real, but for a wall clock that is so many milliseconds ahead. */
function envAhead(aheadMs: number): Env {
  return {
    clock: { wallMs: () => Date.now() + aheadMs, monotonicMs: () => performance.now() },
    log: { debug: nothing, info: nothing, warn: nothing, error: nothing },
    random: random,
  };
}

/** A started node's cluster on a port of the loopback. */
export async function startCluster(
  port: number,
  seed: number,
  aheadMs = 0,
  more: readonly string[] = [],
): Promise<Cluster> {
  const set = [`cluster.port=${port}`, `cluster.seeds=127.0.0.1:${seed}`, `node.name=n${port}`, 'rpc.port=0'];
  const load = () => ({ connections: 0, loopDelayMs: 0, utilization: 0 });
  const env = envAhead(aheadMs);
  const stores = new KvRelay(env, NO_THREADS);
  const cluster = await makeCluster(loadConfig({ set: [...set, ...more], env: {} }), env, {
    id: 1 + random.below(2 ** 52),
    load,
    stores,
    ...noData(),
    links: () => ({ links: [], laggards: [] }),
    modules: () => new Map(),
    parts: [noClients(env)],
  });
  await cluster.start();
  return cluster;
}
