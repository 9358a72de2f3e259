/** Declares and deletes queues. Each command answers when its change is in effect on the nodes that answer. */
import { isDeepStrictEqual } from 'node:util';
import type { Clock } from '../../base/env.js';
import { ClientsError } from '../../clients/clients.js';
import { hasOtherDeadLetterTopic, OWN_DEAD_LETTERS, type QueueSettings } from '../../config/queues.js';
import { DEAD_LETTERS_ID_PREFIX, QUEUE_SOURCE_PREFIX } from '../../contract/dead-letters.js';
import { QUEUE_ID_PREFIX, type Queue, type QueueName, queueKey } from '../../contract/queues.js';
import { ok, type Refusal, type Response, refusal } from '../../control/response.js';
import type { Records } from '../../records/records.js';
import type { Timers } from '../storage/ranges-commands.js';
import { QUEUE, QUEUES_MAX, queueOf, TENANT_QUEUES_MAX } from './record.js';
import { type NodeQueue, type QueueRow, type ReportSources, reportQueues } from './report.js';
import { declarationOf } from './settings.js';

export interface QueueSources extends ReportSources {
  readonly records: Records;
  readonly timers: Timers;
  readonly clock: Clock;
}

const SETTLE_MS_MAX = 5_000;
const POLL_MS = 50;

export async function getQueue(
  sources: QueueSources,
  { tenant, name }: QueueName,
): Promise<Response<QueueRow>> {
  const row = (await reportQueues(sources, tenant, false)).items.find(one => one.name === name);
  return row === undefined ? noSuchQueue({ tenant, name }) : ok(row);
}

/** Stores the settings that `decide` returns for the present ones. @throws RecordsError. */
export async function declareQueue(
  sources: QueueSources,
  name: QueueName,
  decide: (present: Queue | undefined) => QueueSettings | Refusal,
  ifMatch?: string,
): Promise<Response<QueueRow>> {
  const { records } = sources;
  if ((await copiesOf(sources, name)).some(({ source }) => source === 'file')) return inFile(name);
  let result!: Queue | Refusal;
  await records.update(
    QUEUE,
    queueKey(name),
    present => {
      const settings = decide(present);
      result =
        'status' in settings
          ? settings
          : (errorOf(records, name, present, settings) ?? queueOf(name, settings));
      return 'status' in result ? present : result;
    },
    ifMatch,
  );
  if ('status' in result) return result;
  const declared = declarationOf(result);
  const isCurrent = (copies: readonly NodeQueue[]) =>
    copies.some(copy => isDeepStrictEqual(declarationOf(copy.queue), declared));
  const isRunning = ({ status }: NodeQueue) => status?.state === 'running';
  await settle(sources, name, nodes => nodes.every(isCurrent) && nodes.flat().some(isRunning));
  return getQueue(sources, name);
}

function errorOf(
  records: Records,
  { tenant }: QueueName,
  present: Queue | undefined,
  settings: QueueSettings,
): Refusal | undefined {
  if (!hasOtherDeadLetterTopic(settings)) return refusal(400, `the queue ${OWN_DEAD_LETTERS}`);
  if (present !== undefined && present.filter !== settings.filter)
    return refusal(
      409,
      `the queue has the filter ${present.filter}, which cannot change; delete the queue first`,
    );
  if (present !== undefined) return undefined;
  const all = [...records.list(QUEUE)];
  if (all.length < QUEUES_MAX && all.filter(one => one.tenant === tenant).length < TENANT_QUEUES_MAX)
    return undefined;
  const error = `a tenant has at most ${TENANT_QUEUES_MAX} queues, and a cluster ${QUEUES_MAX}; delete some first`;
  return { status: 400, body: { error, code: 'MAX_QUEUE_COUNT_REACHED' } };
}

/**
 * Deletes a queue with its jobs and dead letters, or the session that a queue of the configuration has left. It can be repeated after a
 * failure.
 *
 * @throws ClientsError or RecordsError.
 */
export async function deleteQueue(
  sources: QueueSources,
  name: QueueName,
  ifMatch?: string,
): Promise<Refusal | undefined> {
  const previous = await sources.records.update(QUEUE, queueKey(name), () => undefined, ifMatch);
  const isInFile = (await copiesOf(sources, name)).some(({ source }) => source === 'file');
  if (isInFile) return previous === undefined ? inFile(name) : undefined;
  // A runner that has not learnt of the deletion would open a new session.
  await settle(sources, name, nodes => nodes.flat().length === 0);
  const end = (prefix: string) =>
    sources.clients.endSession({ tenant: name.tenant, clientId: prefix + name.name }).then(
      () => true,
      error => {
        if (error instanceof ClientsError && error.kind === 'not-found') return false;
        throw error;
      },
    );
  const found = [await end(QUEUE_ID_PREFIX), await end(DEAD_LETTERS_ID_PREFIX + QUEUE_SOURCE_PREFIX)];
  return previous !== undefined || found.includes(true) ? undefined : noSuchQueue(name);
}

export function noSuchQueue({ tenant, name }: QueueName): Refusal {
  return refusal(404, `the tenant ${JSON.stringify(tenant)} has no queue ${JSON.stringify(name)}`);
}

function inFile({ name }: QueueName): Refusal {
  return refusal(409, `the configuration file declares the queue; change queues.${name} there, and reload`);
}

/** Returns, for each node that answers, a list with its copy of the queue if it has one. */
async function byNode(sources: QueueSources, { tenant, name }: QueueName): Promise<NodeQueue[][]> {
  const { responses } = await sources.requestAll(tenant);
  return responses.map(({ value }) => value.filter(({ queue }) => queue.name === name));
}

async function copiesOf(sources: QueueSources, name: QueueName): Promise<NodeQueue[]> {
  return (await byNode(sources, name)).flat();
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
