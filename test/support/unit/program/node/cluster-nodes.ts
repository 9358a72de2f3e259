import { Nodes } from '../../../../../src/admin/control/nodes.js';
import { Members } from '../../../../../src/admin/ops/members/members.js';
import { loadConfig } from '../../../../../src/broker/config/config.js';
import { SessionDict } from '../../../../../src/broker/session-dict/session-dict.js';
import type { Env } from '../../../../../src/common/base/env.js';
import { CONNECTIONS, CounterBlock, LOOP_UTILIZATION } from '../../../../../src/common/base/metrics.js';
import { ClientIds } from '../../../../../src/program/node/cluster/client-ids.js';
import { type ClusterMembership, makeCluster } from '../../../../../src/program/node/cluster/cluster.js';
import { StoredData } from '../../../../../src/program/node/cluster/stored-data.js';
import type { RelayWire } from '../../../../../src/storage/store/relay/main-side.js';
import { KvRelay } from '../../../../../src/storage/store/relay/relay.js';
import { randomFor } from '../../../seed.js';

const nothing = () => undefined;
const random = randomFor('cluster nodes');

/** For a cluster without stores. */
const NO_THREADS: RelayWire = { send: nothing, congested: () => false, depthBytes: () => 0 };

/** For a cluster that holds no data. */
const noData = () => ({
  data: new StoredData(new Map([['', new KvRelay(envAhead(0), NO_THREADS)]])),
  isStoring: false,
  hasSeenRanges: () => true,
  setRefusing: nothing,
  setJoining: nothing,
});

/** For a cluster without clients. */
function noClients(env: Env): ClientIds {
  return new ClientIds(
    new SessionDict(nothing),
    { ...env, clock: { ...env.clock, clusterMs: env.clock.wallMs } },
    [],
    nothing,
  );
}

/** Real, but for a wall clock that is so many milliseconds ahead. */
function envAhead(aheadMs: number): Env {
  return {
    clock: { wallMs: () => Date.now() + aheadMs, monotonicMs: () => performance.now() },
    log: { debug: nothing, info: nothing, warn: nothing, error: nothing },
    random: random,
  };
}

export interface Started {
  readonly cluster: ClusterMembership;
  readonly members: Members;
}

/** A started node's cluster on a port of the loopback. It claims seven connections. */
export async function startCluster(
  port: number,
  seed: number | undefined,
  aheadMs = 0,
  more: readonly string[] = [],
): Promise<Started> {
  const seeds = seed === undefined ? [] : [`cluster.seeds=127.0.0.1:${seed}`];
  const set = [`cluster.port=${port}`, ...seeds, `node.name=n${port}`, 'rpc.port=0', ...more];
  const config = loadConfig({ set, env: {} });
  const env = envAhead(aheadMs);
  const nodes = new Nodes({ id: 1 + random.below(2 ** 52), name: config.node.name }, env.log);
  const cluster = await makeCluster(config, env, {
    id: nodes.self.id,
    stores: new KvRelay(env, NO_THREADS),
    ...noData(),
    links: () => ({ links: [], laggards: [] }),
    modules: () => new Map(),
    parts: [noClients(env), nodes],
    watchedFiles: [],
  });
  const block = new CounterBlock();
  block.values[CONNECTIONS] = 7;
  block.values[LOOP_UTILIZATION] = 0.5;
  const node = { loopDelayMs: () => 1, fullDisk: nothing };
  const members = new Members(cluster, { config, env, nodes, threads: { blocks: [block] }, node });
  await cluster.start();
  return { cluster, members };
}
