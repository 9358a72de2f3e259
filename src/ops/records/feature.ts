/** Keeps this node's copy of the records (records/records.ts) in its journal, in its mqtt threads, and current. */
import { SteadyClock } from '../../base/io/steady-clock.js';
import { hasDataFiles } from '../../config/cluster.js';
import { strictListenersOf } from '../../config/listeners.js';
import { type FeatureContext, feature } from '../../control/control.js';
import { FileJournal } from '../../records/io/journal.js';
import { type RecordChange, Records } from '../../records/records.js';
import { storedChainNames } from '../definitions/stored.js';
import type { ImportCheck } from './routes.js';
import { RECORD_CHANGES, RECORDS_STATUS } from './thread.js';

export const recordsFeature = feature({
  name: 'records',
  async start(context) {
    const { config, env, threads, cluster } = context;
    const journal = hasDataFiles(config) ? await FileJournal.open(config.node.dataDir) : undefined;
    journal?.updateMark();
    const records = new Records(journal, env.log);
    const all = () => Array.from(records.stored, ([key, { text }]): RecordChange => [key, text]);
    threads.publish(RECORD_CHANGES, [], all);
    records.onChange = change => threads.publish(RECORD_CHANGES, [change], all);
    const { replicator, publishStatus } = cluster ? await replicate(records, context) : {};
    return {
      records,
      journal,
      all,
      importChecks: [] as ImportCheck[],
      reload: publishStatus,
      get unready() {
        return replicator?.reason;
      },
      get fault() {
        return replicator?.error;
      },
      async close() {
        replicator?.close();
        await journal?.close();
      },
    };
  },
  routes: async ({ records, importChecks }) =>
    (await import('./routes.js')).recordRoutes(records, importChecks),
});

async function replicate(records: Records, { config, env, origin, nodes, threads, groups }: FeatureContext) {
  const { RecordReplicator } = await import('./record-replicator.js');
  const clock = new SteadyClock(origin);
  const publishStatus = (): void => {
    const { status } = replicator;
    const chains = config.admin.definitions ? storedChainNames(records) : [];
    const strictListeners = status.state === 'stale' ? strictListenersOf(config, chains) : [];
    threads.publish(RECORDS_STATUS, { ...status, strictListeners });
  };
  const nowMs = () => clock.elapsedMs();
  const replicator = new RecordReplicator({
    records,
    relay: groups.all[0]!,
    env,
    nowMs,
    onStatus: publishStatus,
  });
  nodes.follow(replicator);
  publishStatus();
  return { replicator, publishStatus };
}
