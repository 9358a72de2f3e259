/** Keeps this node's copy of the records (records/records.ts) in its journal, in its mqtt threads, and current. */

import { hasDataFiles } from '../../../broker/config/cluster.js';
import { listenersUsing, strictListenersOf } from '../../../broker/config/listeners.js';
import { CHAIN } from '../../../broker/records/definitions.js';
import { FileJournal } from '../../../broker/records/io/journal.js';
import { type RecordChange, Records } from '../../../broker/records/records.js';
import { SteadyClock } from '../../../common/base/io/steady-clock.js';
import { type FeatureContext, feature } from '../../control/control.js';
import { storedChainNames } from '../definitions/stored.js';
import type { ImportCheck } from './routes.js';
import { RECORD_CHANGES, RECORDS_STATUS } from './thread.js';
import { END_UNCHECKED_CLIENTS, MESSAGES_MAY_WAIT } from './thread-messages.js';
import { UnknownChains } from './unknown-chains.js';

export const recordsFeature = feature({
  name: 'records',
  async start(context) {
    const { config, env, threads, cluster } = context;
    const journal = hasDataFiles(config) ? await FileJournal.open(config.node.dataDir) : undefined;
    const records = new Records(journal, env.log);
    const all = () => Array.from(records.stored, ([key, { text }]): RecordChange => [key, text]);
    threads.publish(RECORD_CHANGES, [], all);
    records.onChange = change => threads.publish(RECORD_CHANGES, [change], all);
    const { replicator, publishStatus, unknown } = cluster ? await replicate(records, context) : {};
    return {
      records,
      journal,
      all,
      importChecks: [] as ImportCheck[],
      reload: publishStatus,
      /** The chains whose clients the node refuses, because it has heard of them and cannot read them. */
      get unknownChains() {
        const names = replicator?.state === 'stale' ? unknown!.names : [];
        return names.filter(
          name => config.services.mqtt.enabled && listenersUsing(config, [name]).length > 0,
        );
      },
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

async function replicate(records: Records, context: FeatureContext) {
  const { config, env, origin, nodes, threads, groups, announcements } = context;
  const { RecordReplicator } = await import('./record-replicator.js');
  const clock = new SteadyClock(origin);
  const unknown = new UnknownChains(storedChainNames(records));
  let announced: readonly string[] = [];
  /** Resolves when no thread has a client left that an unknown chain should have judged. */
  let ending: Promise<void> | undefined;
  const endClients = (listeners: readonly string[]): void => {
    for (const store of threads.stores) threads.send(store, MESSAGES_MAY_WAIT, false);
    // A request fails only if its thread is down, and that thread has no clients.
    const ended = threads.requestEach(END_UNCHECKED_CLIENTS, listeners).then(() => {
      if (ending !== ended) return;
      ending = undefined;
      for (const store of threads.stores) threads.send(store, MESSAGES_MAY_WAIT, true);
      publishStatus();
    });
    ending = ended;
  };
  const known = Promise.withResolvers<void>();
  context.cluster!.addJoinStep({
    until: "it has read the cluster's users, rules and bans",
    remedy:
      'That needs a majority of the nodes that store data; "shoalmq cluster doctor" names the missing ones.',
    run: () => known.promise,
  });
  const publishStatus = (): void => {
    const { status } = replicator;
    if (status.state === 'current') known.resolve();
    const chains = config.admin.definitions ? storedChainNames(records) : [];
    const hasMoreUnknown = unknown.update(status.state === 'current', chains, announced);
    const closed = listenersUsing(config, unknown.names);
    const isStale = status.state === 'stale';
    const strictListeners = isStale ? [...strictListenersOf(config, chains), ...closed] : [];
    // Stored rules apply without a chain, and their copy may be as outdated as that of one.
    const ruleListeners = isStale ? strictListenersOf(config, ['rights']) : [];
    // A client that is admitted before the links open would miss the messages of other nodes.
    const state = ending !== undefined && status.state === 'current' ? 'reading' : status.state;
    threads.publish(RECORDS_STATUS, { ...status, state, strictListeners, ruleListeners });
    if (hasMoreUnknown && closed.length > 0) endClients(closed);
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
  records.watch(CHAIN, () => {
    announcements.announceChains(storedChainNames(records));
    publishStatus();
  });
  announcements.onChainsHeard = names => {
    announced = config.admin.definitions ? names : [];
    if (announced.length > 0) publishStatus();
    return ending;
  };
  return { replicator, publishStatus, unknown };
}
