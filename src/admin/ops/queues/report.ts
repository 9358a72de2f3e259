/** Joins the nodes' reports on queues with their sessions, and finds what is wrong with them. */
import { type Client, type Clients, ClientsError, PAGE_ITEMS_MAX } from '../../../common/clients/clients.js';
import { counted } from '../../../common/clients/words.js';
import type { Backlog } from '../../../common/contract/bridges.js';
import {
  noQueueCounts,
  QUEUE_ID_PREFIX,
  QUEUE_STATES,
  type Queue,
  type QueueName,
  type QueueStatus,
  queueKey,
} from '../../../common/contract/queues.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { matches } from '../../../common/topic/topic.js';
import { clean, type Finding, note, wrong } from '../../control/finding.js';
import type { Responses } from '../../control/nodes.js';
import { blockingKeyText, unwantedRemedy } from './settings.js';

/** A queue as one node knows it. Only the node that runs it has its status. */
export interface NodeQueue {
  readonly queue: Queue;
  readonly source: 'file' | 'api';
  readonly status?: QueueStatus | undefined;
}

export interface QueueRow extends Queue, QueueStatus {
  readonly source: NodeQueue['source'];
  readonly node?: string | undefined;
  /** Absent while the store does not answer. */
  readonly depth?: Backlog | undefined;
}

export interface QueuesReport {
  readonly items: readonly QueueRow[];
  /** The sessions of queues that were removed from the configuration. */
  readonly leftovers: readonly (QueueName & { readonly depth: Backlog })[];
  readonly missing: readonly string[];
}

export interface ReportSources {
  readonly clients: Clients;
  requestAll(
    tenant: string | undefined,
  ): Promise<Pick<Responses<readonly NodeQueue[]>, 'responses' | 'missing'>>;
}

/** Returns each queue once. Without `seeksLeftovers`, a cluster that has no queues does not read its sessions. */
export async function reportQueues(
  sources: ReportSources,
  tenant: string | undefined,
  seeksLeftovers = true,
): Promise<QueuesReport> {
  const { responses, missing } = await sources.requestAll(tenant);
  const rank = ({ state }: QueueRow) => QUEUE_STATES.indexOf(state);
  const all = responses.flatMap(({ name, value }) => value.map(one => rowOf(one, name)));
  // The best row of a queue comes last, and replaces the others.
  const rows = new Map(all.sort((one, other) => rank(other) - rank(one)).map(row => [queueKey(row), row]));
  const sessions =
    rows.size > 0 || seeksLeftovers ? await readSessions(sources.clients, tenant) : NO_SESSIONS;
  const items = [...rows.keys()].sort().map(key => ({ ...rows.get(key)!, depth: sessions.get(key)?.depth }));
  const leftovers = missing.length > 0 ? [] : [...sessions.values()].filter(one => !rows.has(queueKey(one)));
  return { items, leftovers, missing };
}

export function rowOf(copy: NodeQueue, node: string): QueueRow {
  const { source, status } = copy;
  const settings = { ...copy.queue, source };
  if (status !== undefined) return { ...settings, ...status, node };
  return { ...settings, state: 'unassigned', members: 0, inflight: 0, counts: noQueueCounts() };
}

type Sessions = ReadonlyMap<string, QueuesReport['leftovers'][number]>;
const NO_SESSIONS: Sessions = new Map();

/** Returns the stored sessions of queues by key, as far as the stores answer. */
export async function readSessions(clients: Clients, tenant: string | undefined): Promise<Sessions> {
  const sessionOf = ({ tenant, clientId, queuedMessages, queuedBytes, queueDropped }: Client) => {
    const depth = { messages: queuedMessages, bytes: queuedBytes, dropped: queueDropped };
    return { tenant, name: clientId.slice(QUEUE_ID_PREFIX.length), depth };
  };
  try {
    const { items } = await clients.list({ tenant, prefix: QUEUE_ID_PREFIX, limit: PAGE_ITEMS_MAX, skip: 0 });
    return new Map(items.map(sessionOf).map(one => [queueKey(one), one]));
  } catch (error) {
    if (error instanceof ClientsError) return NO_SESSIONS;
    throw error;
  }
}

/** A queue counts as full from this share of its bytes on, because its next job may not fit. */
const FULL_SHARE = 0.95;

export function queueFindings({ items, leftovers }: QueuesReport): Finding[] {
  const ofRow = (row: QueueRow) => [...findingsOf(row, items), ...findingsOfKey(row)];
  return [
    ...items.flatMap(row => ofRow(row).map(one => ({ ...one, node: row.node }))),
    ...leftovers.map(one =>
      wrong(
        `The ${titleOf(one)} is no longer declared, but its session holds ${counted(one.depth.messages, 'job')} and collects further ones.`,
        `Declare the queue again, or discard the jobs with "shoalmq queues delete ${clean(one.name)} --tenant ${clean(one.tenant)}".`,
      ),
    ),
  ];
}

function titleOf({ tenant, name }: QueueName): string {
  return clean(`queue ${name}${tenant === DEFAULT_TENANT ? '' : ` of the tenant ${tenant}`}`);
}

/** Such a queue is read only when somebody looks into a failure, so it needs no worker. */
function keepsDeadLetters({ tenant, filter }: QueueRow, all: readonly QueueRow[]): boolean {
  return (
    filter.startsWith('$dead-letters/') ||
    all.some(one => one.tenant === tenant && matches(filter, one.deadLetterTopic))
  );
}

function findingsOfKey(row: QueueRow): Finding[] {
  const { blockingKey, order, attemptsMax } = row;
  if (blockingKey === undefined) return [];
  const what = `In the ${titleOf(row)}, ${clean(blockingKeyText(order, blockingKey))}.`;
  const remedy =
    blockingKey.cause === 'failed'
      ? `They go on when it has succeeded, or has become a dead letter after ${counted(attemptsMax, 'attempt')}.`
      : 'One worker at a time gets a key. Speed the workers up, or spread these jobs over more keys.';
  return [note(what, remedy)];
}

function findingsOf(row: QueueRow, all: readonly QueueRow[]): Finding[] {
  const { state, problem, workerProblem, depth, oldest, counts } = row;
  const title = titleOf(row);
  const { messagesMax = Number.POSITIVE_INFINITY, bytesMax = Number.POSITIVE_INFINITY } = row;
  const limits = (['messagesMax', 'bytesMax'] as const).filter(key => row[key] !== undefined).join(' and ');
  const enlarge = `Start more workers, or ${limits === '' ? 'enlarge the disk' : `raise the queue's ${limits}`}.`;
  const effect = row.whenFull === 'wait' ? 'its publishers wait' : 'refuses new ones';
  // Only its store knows the room that a queue has on the disk, and reports it in the alarm `backlogs`.
  const isFull = depth && (depth.messages >= messagesMax || depth.bytes >= bytesMax * FULL_SHARE);
  const found = [
    state === 'unassigned' &&
      wrong(
        `No node runs the ${title}.`,
        'It needs a node that declares it, serves clients, is ready and is not drained.',
      ),
    problem !== undefined &&
      wrong(
        `The ${title} is unavailable: ${clean(problem)}.`,
        'Check that its tenant is active, and that its store has a majority. The queue keeps trying by itself.',
      ),
    isFull && wrong(`The ${title} is full with ${counted(depth.messages, 'job')}, and ${effect}.`, enlarge),
    !isFull &&
      depth?.dropped &&
      note(`The ${title} was full and has refused ${counted(depth.dropped, 'job')}.`, enlarge),
    workerProblem === 'absent' &&
      !keepsDeadLetters(row, all) &&
      wrong(
        `Jobs have waited in the ${title} for more than five minutes without a worker.`,
        `Start a worker that subscribes to ${clean(`$share/${row.name}/${row.filter}`)} at QoS 1. "shoalmq refusals" shows the workers that lack a permission.`,
      ),
    workerProblem === 'failing' &&
      wrong(
        `The workers of the ${title} fail every job, so the jobs wait.`,
        "Repair the workers or what they depend on. If the jobs themselves are bad, set the queue's ageSecondsMax to give them up.",
      ),
    row.filter.startsWith('$delayed/') &&
      oldest === undefined &&
      counts.acknowledged === 0 &&
      note(
        `The ${title} gets no delayed message, because those are published without their prefix.`,
        'Declare the queue for the topics behind $delayed/SECONDS/.',
      ),
    oldest?.isUnwanted &&
      wrong(
        `No member of the ${title} can take its oldest job, whose topic is ${clean(oldest.topic)}.`,
        clean(unwantedRemedy(row)),
      ),
  ];
  return found.flatMap(one => one || []);
}
