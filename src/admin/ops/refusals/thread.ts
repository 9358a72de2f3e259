import type { RefusalFilter, RefusalGroup } from '../../../common/clients/refusals.js';
import { type ThreadFeature, threadMessage } from '../../control/worker.js';

export const RECENT_REFUSALS = threadMessage<{ filter: RefusalFilter; node: string }, RefusalGroup[]>(
  'recent-refusals',
);

export const refusalsInThread: ThreadFeature = ({ main, shard }) => {
  const { clientLog, turns } = shard.sessions.io;
  main.on(RECENT_REFUSALS, ({ filter, node }) => {
    turns.readClock();
    return clientLog.recent.read(filter, node, turns.clusterMs());
  });
};
