import { namesWithTenantSessions } from '../../../broker/config/bridge-tenants.js';
import type { BridgeSettings, Bridges } from '../../../broker/config/bridges.js';
import { isClustered } from '../../../broker/config/cluster.js';
import type { Config } from '../../../broker/config/config.js';
import { isPausedByRestore, type RestorePause } from '../../../broker/records/definitions.js';
import { Dates, type Period } from '../../../common/base/dates.js';
import type { BridgeStatus, Skipped, TestResult } from '../../../common/contract/bridges.js';
import type { SavedDates } from '../../../integrations/sink/sink-dates.js';
import { type ThreadFeature, threadMessage } from '../../control/worker.js';
import type { BridgeRunner } from './runner.js';

export interface BridgeTest {
  readonly name: string;
  readonly settings: BridgeSettings;
}

/** The bridges that each mqtt thread runs, by its index, all stored bridges, and the pause after a restore. */
export const ASSIGNED_BRIDGES = threadMessage<{
  readonly byThread: readonly Bridges[];
  readonly stored: Bridges;
  readonly pause: RestorePause | undefined;
}>('assigned-bridges');
/** A thread answers when it has applied and reported the assignments so far. */
export const AWAIT_BRIDGES = threadMessage<undefined>('await-bridges');
export const TEST_BRIDGE = threadMessage<BridgeTest, TestResult[]>('test-bridge');
export const SKIP_MESSAGE = threadMessage<string, Skipped | undefined>('skip-message');
export const BRIDGE_STATUSES = threadMessage<readonly BridgeStatus[]>('bridge-statuses');
export const LEFTOVERS = threadMessage<readonly string[]>('leftover-bridges');
/** The saved dates of all sinks, by their names, and a sink's request to replace its own (sink-dates.ts). */
export const SINK_DATES = threadMessage<ReadonlyMap<string, readonly Period[]>>('sink-dates');
export const SAVE_SINK_DATES = threadMessage<readonly [sink: string, readonly Period[]]>('save-sink-dates');

export interface TenantList {
  readonly tenants: readonly string[];
  /** True if the list has all tenants that are in use. */
  readonly isComplete: boolean;
}

/** The state of a sink's sessions in the requested tenants. A session that has failed is in neither list. */
export interface Collected {
  readonly sink: string;
  readonly subscribed: readonly string[];
  readonly opening: readonly string[];
}

/** These four serve the sinks for all tenants (sink-tenants.ts). */
export const COLLECT_TENANTS = threadMessage<TenantList, Collected[]>('collect-tenants');
export const CONNECTED_TENANTS = threadMessage<undefined, string[]>('connected-tenants');
export const PREPARE_TENANT = threadMessage<string>('prepare-tenant');
export const PREPARED_TENANTS = threadMessage<{
  readonly tenants: readonly string[];
  readonly isPrepared: boolean;
}>('prepared-tenants');

/** Returns the name of the cluster, or of a standalone node. */
export function originOf(config: Config): string {
  return isClustered(config) ? config.cluster.env : config.node.name;
}

function withPause(bridges: Bridges, pause: RestorePause | undefined): Bridges {
  return Object.fromEntries(
    Object.entries(bridges).map(([name, one]) => [
      name,
      isPausedByRestore(pause, name) ? { ...one, paused: true } : one,
    ]),
  );
}

/** The code of bridges is loaded for the first one. */
export const bridgesInThread: ThreadFeature = context => {
  const { main, shard, env, config, openSinkPool } = context;
  const origin = originOf(config);
  const report = (statuses: readonly BridgeStatus[]) => main.report(BRIDGE_STATUSES, statuses);
  let runner: Promise<BridgeRunner> | undefined;
  let assigned: Bridges = {};
  let stored: Bridges = {};
  let pause: RestorePause | undefined;
  let isClosed = false;
  const isReadingRecords = () => shard.server.records.gate?.state === 'reading';
  let sinkDates: ReadonlyMap<string, readonly Period[]> = new Map();
  const savedDatesOf = (sink: string): SavedDates => ({
    read: () => (sinkDates.has(sink) ? new Dates(sinkDates.get(sink)) : undefined),
    isReading: isReadingRecords,
    save: ({ periods }) => main.report(SAVE_SINK_DATES, [sink, periods]),
  });
  const load = () =>
    (runner ??= import('./runner.js').then(
      loaded =>
        new loaded.BridgeRunner({ shard, env, origin, report, openSinkPool, savedDatesOf, isReadingRecords }),
    ));
  const all = () => ({ ...stored, ...context.config.bridges });
  let sinksOfAllTenants = '';
  const update = async () => {
    const sinks = namesWithTenantSessions(all()).join();
    if (sinks !== sinksOfAllTenants)
      shard.server.preparation.reset(sinks === '' ? null : tenant => main.report(PREPARE_TENANT, tenant));
    sinksOfAllTenants = sinks;
    const loaded = await (Object.keys({ ...all(), ...assigned }).length > 0 ? load() : runner);
    if (!isClosed) loaded?.assign(withPause(assigned, pause), withPause(all(), pause));
  };
  main.on(ASSIGNED_BRIDGES, assignment => {
    assigned = assignment.byThread[shard.links.shard]!;
    ({ stored, pause } = assignment);
    return update();
  });
  main.on(SINK_DATES, all => {
    sinkDates = all;
  });
  main.on(AWAIT_BRIDGES, async () => void (await runner));
  main.on(TEST_BRIDGE, async ({ name, settings }) => (await load()).test(name, settings));
  main.on(SKIP_MESSAGE, async name => (await runner)?.skip(name));
  main.on(COLLECT_TENANTS, async list => (await runner)?.collect(list) ?? []);
  main.on(CONNECTED_TENANTS, () =>
    [...shard.router.allTenants].flatMap(({ name, account }) => (account?.isConnected ? name : [])),
  );
  main.on(PREPARED_TENANTS, ({ tenants, isPrepared }) => {
    for (const tenant of tenants) shard.server.preparation.onAnswer(tenant, isPrepared);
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
