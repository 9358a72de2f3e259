import type { Tap } from '../../../broker/mqtt/dispatch/taps.js';
import type { QueueFilters } from '../../../broker/mqtt/session/queue-members.js';
import {
  type AssignedQueue,
  QUEUE_ID_PREFIX,
  type Queue,
  type QueueName,
  type QueueStatus,
} from '../../../common/contract/queues.js';
import type { ThreadQueues } from '../../../integrations/queue/io/thread-queues.js';
import { type ThreadFeature, threadMessage } from '../../control/worker.js';

/** All queues that the node knows, each with its runner. */
export const ASSIGNED_QUEUES = threadMessage<readonly AssignedQueue[]>('assigned-queues');
/** The queues that have a session, and that no node declares. */
export const LEFTOVER_QUEUES = threadMessage<readonly QueueName[]>('leftover-queues');
export const QUEUE_STATUSES = threadMessage<readonly QueueStatus[]>('queue-statuses');

/** The code of queues is loaded with the first one. Their filters are in effect at once. */
export const queuesInThread: ThreadFeature = ({ main, shard, env }) => {
  const report = (statuses: readonly QueueStatus[]) => main.report(QUEUE_STATUSES, statuses);
  let loading: Promise<ThreadQueues> | undefined;
  main.on(ASSIGNED_QUEUES, async assigned => {
    const queues = assigned.map(({ queue }) => queue);
    shard.sessions.queues = filtersOf(queues);
    shard.dispatcher.taps.set('queues', queues.map(tapOf));
    loading ??= import('../../../integrations/queue/io/thread-queues.js').then(
      loaded => new loaded.ThreadQueues(shard, env, report),
    );
    (await loading).assign(assigned);
  });
  main.on(LEFTOVER_QUEUES, names => {
    const sessions = names.map(({ tenant, name }) => `${tenant}\0${QUEUE_ID_PREFIX}${name}`);
    shard.dispatcher.inserts.leftoverQueues = sessions.length === 0 ? null : new Set(sessions);
  });
  return { close: async () => (await loading)?.assign([]) };
};

function filtersOf(queues: readonly Queue[]): QueueFilters {
  const byTenant = new Map<string, Map<string, string>>();
  for (const { tenant, name, filter } of queues) byTenant.getOrInsert(tenant, new Map()).set(name, filter);
  return byTenant;
}

function tapOf({ tenant, name, filter, whenFull }: Queue): Tap {
  return {
    tenant,
    clientId: QUEUE_ID_PREFIX + name,
    filters: [filter],
    storesQos0: true,
    group: name,
    waitsWhenFull: whenFull === 'wait',
  };
}
