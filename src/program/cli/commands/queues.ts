import type { Command } from 'commander';
import { call } from '../../../admin/api/io/client.js';
import { clean } from '../../../admin/control/finding.js';
import { type QueueRow, type QueuesReport, queueFindings } from '../../../admin/ops/queues/report.js';
import { duration } from '../../../common/base/duration.js';
import { workerRightsText } from '../../../common/clients/words.js';
import { QUEUE_ID_PREFIX } from '../../../common/contract/queues.js';
import { byteCount, durationSeconds, wholeNumber } from '../arguments.js';
import { changeSetting, withConsent } from '../consent.js';
import {
  commandGroup,
  type NodeRequestOptions,
  portOf,
  printCall,
  printReport,
  warnOfNewTenant,
  withNodeOptions,
} from '../node-requests.js';
import { complain } from '../report.js';
import { retainedText } from '../tables/clients.js';
import { alignedTable, type Columns, tableOf } from '../tables/table.js';

/** Defines the commands `shoalmq queues …`. */

const HELP = `
  $ shoalmq queues
  $ shoalmq queues show crew
  $ shoalmq queues set crew 'jobs/#' --ack-timeout 5m --attempts 3
  $ shoalmq queues set ingest 'fleet/#' --order publisher
  $ shoalmq queues update crew --inflight 1
  $ shoalmq queues delete crew

Workers read the queue crew by subscribing to $share/crew/jobs/# at QoS 1.
$queue/crew is short for that, but some client libraries acknowledge its jobs unseen.
"set" gives the options that are left out their defaults, and "update" keeps them.`;

const COLUMNS: Columns<QueueRow> = {
  QUEUE: ({ name }) => name,
  TENANT: ({ tenant }) => tenant,
  FILTER: ({ filter }) => filter,
  NODE: ({ node }) => node,
  STATE: ({ state }) => state,
  MEMBERS: ({ members }) => members,
  DEPTH: { right: ({ depth }) => depth?.messages },
  'IN FLIGHT': ({ inflight }) => inflight,
  OLDEST: { right: ({ oldest }) => oldest && duration(Date.now() - oldest.publishedAtMs) },
  DONE: ({ counts }) => counts.acknowledged,
  DEAD: ({ counts }) => counts.deadLettered,
};
const CELL_MAX = 60;
const JOBS_SHOWN = 10;

type Options = NodeRequestOptions & {
  order?: string;
  messages?: number;
  bytes?: number;
  whenFull?: string;
  age?: number;
  attempts?: number;
  ackTimeout?: number;
  inflight?: number;
  deadLetterTopic?: string;
};

/** The key of each setting in the API, with its option as it is parsed and as it is typed. */
const SETTINGS = [
  ['order', 'order', '--order'],
  ['messagesMax', 'messages', '--messages'],
  ['bytesMax', 'bytes', '--bytes'],
  ['whenFull', 'whenFull', '--when-full'],
  ['ageSecondsMax', 'age', '--age'],
  ['attemptsMax', 'attempts', '--attempts'],
  ['ackTimeoutSeconds', 'ackTimeout', '--ack-timeout'],
  ['inflightMax', 'inflight', '--inflight'],
  ['deadLetterTopic', 'deadLetterTopic', '--dead-letter-topic'],
] as const;

export function addQueueCommands(program: Command): void {
  const [define, queues] = commandGroup(
    program,
    'queues',
    'show, declare and delete queues for workers',
    HELP,
  );
  const ofOneTenant = (usage: string, description: string) =>
    define(usage, description).option('--tenant <tenant>', 'default: the default tenant');
  withNodeOptions(
    queues
      .command('list', { isDefault: true })
      .description('show the depth and the oldest job of each queue'),
  )
    .option('--tenant <tenant>', 'for this tenant only; default: for all tenants')
    .option('--json', 'print JSON instead of a table')
    .action((options: Options) =>
      printCall(options, 'GET /api/v1/queues', { tenant: options.tenant }, queuesText),
    );
  ofOneTenant('show <name>', 'show the settings and the oldest jobs of a queue, without taking any')
    .option('--json', 'print JSON instead of a table')
    .action(showQueue);
  withSettings(ofOneTenant('set <name> <filter>', 'declare a queue, or replace its settings')).action(
    setQueue,
  );
  withSettings(
    ofOneTenant('update <name>', 'change the given settings of a queue, and keep the others'),
  ).action(updateQueue);
  withConsent(ofOneTenant('delete <name>', 'delete a queue with its jobs and dead letters')).action(
    async (name: string, options: Options) => {
      const input = { name, tenant: options.tenant };
      await changeSetting(options, 'DELETE /api/v1/queues/:name', input, () => 'the queue is deleted');
    },
  );
}

function withSettings(command: Command): Command {
  return withConsent(command)
    .option('--order <key>', 'keep the order of the jobs of each publisher, or of each topic; default: none')
    .option(
      '--messages <number>',
      'jobs that the queue holds; default: as many as the disk has room for',
      wholeNumber,
    )
    .option(
      '--bytes <size>',
      'bytes that the queue holds; default: as many as the disk has room for',
      byteCount,
    )
    .option('--when-full <policy>', 'let the publishers of new jobs wait, or refuse the jobs; default: wait')
    .option('--age <duration>', 'an older job becomes a dead letter; default: no limit', durationSeconds)
    .option(
      '--attempts <number>',
      'failed attempts after which a job becomes a dead letter; outages do not count; default: 5',
      wholeNumber,
    )
    .option(
      '--ack-timeout <duration>',
      'time in which a member must acknowledge a job; default: 30s',
      durationSeconds,
    )
    .option(
      '--inflight <number>',
      'unacknowledged jobs of one member; default: 10, or more for a fast one',
      wholeNumber,
    )
    .option('--dead-letter-topic <topic>', 'default: $dead-letters/queue/NAME')
    .option('--json', 'print JSON instead of a table');
}

async function showQueue(name: string, options: Options): Promise<void> {
  const port = portOf(options);
  const row = await call(port, 'GET /api/v1/queues/:name', { name, tenant: options.tenant });
  const oldest = { id: QUEUE_ID_PREFIX + name, tenant: row.tenant, limit: JOBS_SHOWN };
  const jobs = row.depth?.messages ? await call(port, 'GET /api/v1/clients/:id/queue', oldest) : undefined;
  const settings = SETTINGS.map(([key, , flag]) => [flag, valueText(row, key)]);
  printReport(options, { ...row, jobs: jobs?.items ?? [] }, () =>
    [
      queuesText({ items: [row], leftovers: [], missing: [] }),
      alignedTable(settings, new Set(), Number.POSITIVE_INFINITY),
      ...(jobs?.items.length ? [retainedText(jobs)] : []),
    ].join('\n\n'),
  );
}

function valueText(row: QueueRow, key: (typeof SETTINGS)[number][0]): string {
  if (row[key] === undefined) return key === 'inflightMax' ? 'automatic' : 'no limit';
  return clean(String(row[key])) + (key.includes('Seconds') ? 's' : '');
}

async function setQueue(name: string, filter: string, options: Options): Promise<void> {
  await warnOfNewTenant(options);
  const { items } = await call(portOf(options), 'GET /api/v1/queues', { tenant: options.tenant });
  const row = await putQueue(name, filter, options);
  if (row === undefined) return;
  const before = items.find(one => one.name === name && one.tenant === row.tenant);
  if (before === undefined) return complain(clean(`where access rules apply, ${workerRightsText(row)}`));
  const resets = SETTINGS.filter(
    ([key, option]) => options[option] === undefined && before[key] !== row[key],
  ).map(([key, , flag]) => `${flag} ${valueText(before, key)}`);
  if (resets.length > 0)
    complain(
      `these settings were reset to their defaults: ${resets.join(' ')}; "queues update" changes only what is given`,
    );
}

async function updateQueue(name: string, options: Options): Promise<void> {
  const present = await call(portOf(options), 'GET /api/v1/queues/:name', { name, tenant: options.tenant });
  await putQueue(name, present.filter, options, present);
}

/** Stores the settings and prints the queue. The options that are left out come from `kept`, or get their defaults. */
async function putQueue(
  name: string,
  filter: string,
  options: Options,
  kept?: QueueRow & { readonly version: string },
): Promise<QueueRow | undefined> {
  const settings = SETTINGS.map(([key, option]) => [key, options[option] ?? kept?.[key]]);
  const body = { filter, ...Object.fromEntries(settings) };
  const input = { name, tenant: options.tenant, body, ifMatch: kept?.version };
  return changeSetting(options, 'PUT /api/v1/queues/:name', input, row =>
    queuesText({ items: [row], leftovers: [], missing: [] }),
  );
}

function queuesText(report: QueuesReport): string {
  const { items, missing } = report;
  return [
    items.length === 0
      ? 'There are no queues. "shoalmq queues set" and the section "queues" of the configuration add them.'
      : tableOf(items, COLUMNS, CELL_MAX),
    ...queueFindings(report).map(({ what, remedy }) => `${what}\n${remedy}`),
    ...(missing.length === 0 ? [] : [`This is incomplete, because ${missing.join(', ')} did not answer.`]),
  ].join('\n\n');
}
