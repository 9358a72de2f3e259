import type { BridgeRunner } from '../../bridge/io/runner.js';
import type { Bridges } from '../../config/bridges.js';
import { isClustered } from '../../config/cluster.js';
import type { BridgeStatus } from '../../contract/bridges.js';
import { type ThreadFeature, threadMessage } from '../../control/worker.js';

/** The bridges that each mqtt thread runs, by its index. */
export const ASSIGNED_BRIDGES = threadMessage<readonly Bridges[]>('assigned-bridges');
export const BRIDGE_STATUSES = threadMessage<readonly BridgeStatus[]>('bridge-statuses');

/** The code of bridges is loaded when the thread gets its first one. */
export const bridgesInThread: ThreadFeature = ({ main, shard, env, config }) => {
  const origin = isClustered(config) ? config.cluster.env : config.node.name;
  const report = (statuses: readonly BridgeStatus[]) => main.report(BRIDGE_STATUSES, statuses);
  let runner: Promise<BridgeRunner> | undefined;
  main.on(ASSIGNED_BRIDGES, async all => {
    const bridges = all[shard.links.shard]!;
    if (Object.keys(bridges).length > 0)
      runner ??= import('../../bridge/io/runner.js').then(
        loaded => new loaded.BridgeRunner({ shard, env, origin, report }),
      );
    (await runner)?.assign(bridges);
  });
  return { close: async () => (await runner)?.assign({}) };
};
