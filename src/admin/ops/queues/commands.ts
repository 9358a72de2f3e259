/** Defines the stored queues. A change answers when it is in effect on the nodes that answer. */
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { withoutDefaults } from '../../../broker/config/defaults.js';
import {
  DEAD_LETTER_TOPIC_PREFIX,
  hasOtherDeadLetterTopic,
  OWN_DEAD_LETTERS,
  type QueueSettings,
  queueKeys,
} from '../../../broker/config/queues.js';
import { type Records, RecordsError } from '../../../broker/records/records.js';
import type { Clock } from '../../../common/base/env.js';
import { ClientsError } from '../../../common/clients/clients.js';
import { DEAD_LETTERS_ID_PREFIX, QUEUE_SOURCE_PREFIX } from '../../../common/contract/dead-letters.js';
import { QUEUE_ID_PREFIX, type Queue, type QueueName, queueKey } from '../../../common/contract/queues.js';
import { countText, deletes, type Effect } from '../../control/consequences.js';
import { type Change, eachAlone, ofTenant, type Setting } from '../../control/setting.js';
import type { Timers } from '../storage/ranges-commands.js';
import { QUEUE, QUEUES_MAX, queueName, queueOf, TENANT_QUEUES_MAX } from './record.js';
import { type NodeQueue, type QueueRow, type ReportSources, reportQueues } from './report.js';
import { declarationOf } from './settings.js';

export interface QueueSources extends ReportSources {
  readonly records: Records;
  readonly timers: Timers;
  readonly clock: Clock;
  /** False while a node may have an older release, which would ignore a queue's `order`. */
  readonly canOrder: boolean;
}

const SETTLE_MS_MAX = 5_000;
const POLL_MS = 50;
/** The beginnings of the client ids of a queue's sessions, by what they hold. */
const SESSIONS = { jobs: QUEUE_ID_PREFIX, deadLetters: DEAD_LETTERS_ID_PREFIX + QUEUE_SOURCE_PREFIX };

/** @throws RecordsError. */
export async function getQueue(sources: QueueSources, { tenant, name }: QueueName): Promise<QueueRow> {
  const row = (await reportQueues(sources, tenant, false)).items.find(one => one.name === name);
  if (row === undefined) throw noSuchQueue({ tenant, name });
  return row;
}

export function noSuchQueue({ tenant, name }: QueueName): RecordsError {
  return new RecordsError(
    'not-found',
    `the tenant ${JSON.stringify(tenant)} has no queue ${JSON.stringify(name)}`,
  );
}

export function queueSetting(sources: QueueSources): Setting<Queue, QueueSettings> {
  const schema = z.strictObject(queueKeys);
  return {
    records: sources.records,
    record: QUEUE,
    noun: 'queues',
    schema,
    limits: { countMax: QUEUES_MAX, tenantCountMax: TENANT_QUEUES_MAX },
    idOf: queueKey,
    keyOf: ({ tenant, name }) => ({ tenant, name }),
    titleOf: ({ tenant, name }) => `queue ${name}${ofTenant(tenant)}`,
    exported({ deadLetterTopic: topic, ...queue }) {
      const deadLetterTopic = topic === DEAD_LETTER_TOPIC_PREFIX + queue.name ? undefined : topic;
      return withoutDefaults(schema, { ...queue, deadLetterTopic });
    },
    async configured(tenant) {
      const all = (await sources.requestAll(tenant)).responses.flatMap(({ value }) => value);
      const keys = new Set(all.flatMap(({ source, queue }) => (source === 'file' ? queueKey(queue) : [])));
      return key =>
        keys.has(queueKey(key))
          ? `the configuration file declares the queue; change queues.${key.name} there, and reload`
          : undefined;
    },
    resolve(settings, { before, ...key }) {
      if (!queueName.safeParse(key.name).success) throw new RecordsError('invalid', 'the name is invalid');
      if (!hasOtherDeadLetterTopic(settings))
        throw new RecordsError('invalid', `the queue ${OWN_DEAD_LETTERS}`);
      if (settings.order !== 'none' && before?.order !== settings.order && !sources.canOrder)
        throw new RecordsError(
          'conflict',
          'a queue can have an order only after all nodes and the storage format are upgraded',
        );
      if (before === undefined || before.filter === settings.filter) return queueOf(key, settings);
      const error = `the queue has the filter ${before.filter}, which cannot change; delete the queue first`;
      throw new RecordsError('conflict', error);
    },
    forecast: eachAlone(async (change, isThorough) => {
      const [before, after] = [change.before, change.after].map(one => one?.ageSecondsMax ?? Infinity);
      if (change.isDeletion) return lossOf(sources, change);
      if (!isThorough || change.before === undefined || after! >= before!) return [];
      return (await lossOf(sources, change)).slice(0, 1).map(jobs => ({
        ...jobs,
        text: `Up to ${countText('jobs', jobs.count!)} of the ${change.title} become dead letters once they are ${after} s old.`,
      }));
    }),
    async finish(change) {
      if (change.after === undefined) return void (await endSessions(sources, change));
      const declared = declarationOf(change.after);
      const isCurrent = (copies: readonly NodeQueue[]) =>
        copies.some(copy => isDeepStrictEqual(declarationOf(copy.queue), declared));
      const isRunning = ({ status }: NodeQueue) => status?.state === 'running';
      await settle(sources, change, nodes => nodes.every(isCurrent) && nodes.flat().some(isRunning));
    },
  };
}

async function lossOf(sources: QueueSources, { tenant, name, title }: Change<Queue>): Promise<Effect[]> {
  if (await isInFile(sources, { tenant, name })) return [];
  const clientIds = Object.values(SESSIONS).map(prefix => prefix + name);
  const { items, missing } = await sources.clients.list({ tenant, clientIds, skip: 0 });
  return Object.entries(SESSIONS).map(([what, prefix]) => {
    const count = items.find(({ clientId }) => clientId === prefix + name)?.queuedMessages;
    return deletes(title, what, count ?? 0, { isComplete: count !== undefined || missing.length === 0 });
  });
}

/** Deletes the jobs and dead letters, also those that a queue of the configuration has left. It can be repeated after a failure. */
async function endSessions(sources: QueueSources, change: Change<Queue>): Promise<void> {
  if (await isInFile(sources, change)) return;
  // A runner that has not learnt of the deletion would open a new session.
  await settle(sources, change, nodes => nodes.flat().length === 0);
  let isFound = change.before !== undefined;
  for (const prefix of Object.values(SESSIONS))
    try {
      await sources.clients.endSession({ tenant: change.tenant, clientId: prefix + change.name });
      isFound = true;
    } catch (error) {
      if (!(error instanceof ClientsError && error.kind === 'not-found')) throw error;
    }
  if (!isFound) throw noSuchQueue(change);
}

async function isInFile(sources: QueueSources, name: QueueName): Promise<boolean> {
  return (await byNode(sources, name)).flat().some(({ source }) => source === 'file');
}

/** Returns, for each node that answers, a list with its copy of the queue if it has one. */
async function byNode(sources: QueueSources, { tenant, name }: QueueName): Promise<NodeQueue[][]> {
  const { responses } = await sources.requestAll(tenant);
  return responses.map(({ value }) => value.filter(({ queue }) => queue.name === name));
}

async function settle(
  sources: QueueSources,
  name: QueueName,
  holds: (nodes: readonly NodeQueue[][]) => boolean,
): Promise<void> {
  const { timers, clock } = sources;
  const dueMs = clock.monotonicMs() + SETTLE_MS_MAX;
  while (!holds(await byNode(sources, name)) && clock.monotonicMs() < dueMs) await timers.sleep(POLL_MS);
}
