import type { Bridges } from '../../config/bridges.js';
import { isClustered } from '../../config/cluster.js';
import type { BridgeStatus } from '../../contract/bridges.js';
import { type ThreadFeature, threadMessage } from '../../control/worker.js';
import type { BridgeRunner } from './runner.js';

/** The bridges that each mqtt thread runs, by its index. */
export const ASSIGNED_BRIDGES = threadMessage<readonly Bridges[]>('assigned-bridges');
export const BRIDGE_STATUSES = threadMessage<readonly BridgeStatus[]>('bridge-statuses');
export const LEFTOVERS = threadMessage<readonly string[]>('leftover-bridges');

/** The code of bridges is loaded when the configuration has the first one. */
export const bridgesInThread: ThreadFeature = context => {
  const { main, shard, env, config, openSinkPool } = context;
  const origin = isClustered(config) ? config.cluster.env : config.node.name;
  const report = (statuses: readonly BridgeStatus[]) => main.report(BRIDGE_STATUSES, statuses);
  let runner: Promise<BridgeRunner> | undefined;
  let assigned: Bridges = {};
  let isClosed = false;
  const update = async () => {
    if (Object.keys({ ...context.config.bridges, ...assigned }).length > 0)
      runner ??= import('./runner.js').then(
        loaded => new loaded.BridgeRunner({ shard, env, origin, report, openSinkPool }),
      );
    const loaded = await runner;
    if (!isClosed) loaded?.assign(assigned, context.config.bridges);
  };
  main.on(ASSIGNED_BRIDGES, all => {
    assigned = all[shard.links.shard]!;
    return update();
  });
  main.on(LEFTOVERS, sessions => {
    shard.dispatcher.inserts.leftovers = sessions.length === 0 ? null : new Set(sessions);
  });
  return {
    beforeListening: update,
    reload: () => void update(),
    async close() {
      isClosed = true;
      await (await runner)?.close();
    },
  };
};
