import type { BridgeSettings, Bridges } from '../../config/bridges.js';
import { isClustered } from '../../config/cluster.js';
import type { BridgeStatus, TestResult } from '../../contract/bridges.js';
import { type ThreadFeature, threadMessage } from '../../control/worker.js';
import type { BridgeRunner } from './runner.js';

export interface BridgeTest {
  readonly name: string;
  readonly settings: BridgeSettings;
}

/** The bridges that each mqtt thread runs, by its index, and all stored bridges. */
export const ASSIGNED_BRIDGES = threadMessage<{
  readonly byThread: readonly Bridges[];
  readonly stored: Bridges;
}>('assigned-bridges');
/** A thread answers when it has applied and reported the assignments so far. */
export const AWAIT_BRIDGES = threadMessage<undefined>('await-bridges');
export const TEST_BRIDGE = threadMessage<BridgeTest, TestResult[]>('test-bridge');
export const BRIDGE_STATUSES = threadMessage<readonly BridgeStatus[]>('bridge-statuses');
export const LEFTOVERS = threadMessage<readonly string[]>('leftover-bridges');

/** The code of bridges is loaded for the first one. */
export const bridgesInThread: ThreadFeature = context => {
  const { main, shard, env, config, openSinkPool } = context;
  const origin = isClustered(config) ? config.cluster.env : config.node.name;
  const report = (statuses: readonly BridgeStatus[]) => main.report(BRIDGE_STATUSES, statuses);
  let runner: Promise<BridgeRunner> | undefined;
  let assigned: Bridges = {};
  let stored: Bridges = {};
  let isClosed = false;
  const load = () =>
    (runner ??= import('./runner.js').then(
      loaded => new loaded.BridgeRunner({ shard, env, origin, report, openSinkPool }),
    ));
  const all = () => ({ ...stored, ...context.config.bridges });
  const update = async () => {
    const loaded = await (Object.keys({ ...all(), ...assigned }).length > 0 ? load() : runner);
    if (!isClosed) loaded?.assign(assigned, all());
  };
  main.on(ASSIGNED_BRIDGES, assignment => {
    assigned = assignment.byThread[shard.links.shard]!;
    stored = assignment.stored;
    return update();
  });
  main.on(AWAIT_BRIDGES, async () => void (await runner));
  main.on(TEST_BRIDGE, async ({ name, settings }) => (await load()).test(name, settings));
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
