import type { Command } from 'commander';
import { call } from '../../api/io/client.js';
import { duration } from '../../base/duration.js';
import { type QueueRow, type QueuesReport, queueFindings } from '../../ops/queues/report.js';
import { durationSeconds, wholeNumber } from '../arguments.js';
import { type AskingOptions, asking, portOf, print, printReport, warnOfNewTenant } from '../asking.js';
import { alignedTable } from '../tables/cluster.js';

/** Defines the commands `shoalmq queues …`. */

const HELP = `
  $ shoalmq queues
  $ shoalmq queues set crew 'jobs/#' --ack-timeout 5m --attempts 3
  $ shoalmq queues delete crew

Workers read the queue crew by subscribing to $queue/crew at QoS 1. "set" gives the options that are left out their defaults.`;

const HEADINGS = [
  'QUEUE',
  'TENANT',
  'FILTER',
  'NODE',
  'STATE',
  'MEMBERS',
  'DEPTH',
  'IN FLIGHT',
  'OLDEST',
  'DONE',
  'DEAD',
];
const NUMBER_COLUMNS = new Set([5, 6, 7, 8, 9, 10]);
const CELL_MAX = 60;

type Options = AskingOptions & {
  json?: true;
  tenant?: string;
  messages?: number;
  bytes?: number;
  age?: number;
  attempts?: number;
  ackTimeout?: number;
  inflight?: number;
  deadLetterTopic?: string;
};

export function addQueueCommands(program: Command): void {
  const queues = program
    .command('queues')
    .description('show, declare and delete queues for workers')
    .addHelpText('after', HELP);
  const ofOneTenant = (command: Command) =>
    asking(command).option('--tenant <tenant>', 'default: the default tenant').addHelpText('after', HELP);
  asking(
    queues
      .command('list', { isDefault: true })
      .description('show the depth and the oldest job of each queue'),
  )
    .option('--tenant <tenant>', 'for this tenant only; default: for all tenants')
    .option('--json', 'print JSON instead of a table')
    .action(async (options: Options) => {
      const report = await call(portOf(options), 'GET /api/v1/queues', { tenant: options.tenant });
      printReport(options, report, queuesText);
    });
  ofOneTenant(queues.command('set <name> <filter>').description('declare a queue, or replace its settings'))
    .option('--messages <number>', 'jobs that the queue holds; default: 1000000', wholeNumber)
    .option('--bytes <number>', 'bytes that the queue holds; default: 1 GiB', wholeNumber)
    .option('--age <duration>', 'an older job becomes a dead letter; default: 7d', durationSeconds)
    .option(
      '--attempts <number>',
      'failed attempts after which a job becomes a dead letter; default: 5',
      wholeNumber,
    )
    .option(
      '--ack-timeout <duration>',
      'time in which a member must acknowledge a job; default: 30s',
      durationSeconds,
    )
    .option('--inflight <number>', 'unacknowledged jobs of one member; default: 10', wholeNumber)
    .option('--dead-letter-topic <topic>', 'default: $dead-letters/queue/NAME')
    .option('--json', 'print JSON instead of a table')
    .action(async (name: string, filter: string, options: Options) => {
      const body = {
        filter,
        messagesMax: options.messages,
        bytesMax: options.bytes,
        ageSecondsMax: options.age,
        attemptsMax: options.attempts,
        ackTimeoutSeconds: options.ackTimeout,
        inflightMax: options.inflight,
        deadLetterTopic: options.deadLetterTopic,
      };
      await warnOfNewTenant(options);
      const row = await call(portOf(options), 'PUT /api/v1/queues/:name', {
        name,
        tenant: options.tenant,
        body,
      });
      printReport(options, row, () => queuesText({ items: [row], leftovers: [], missing: [] }));
    });
  ofOneTenant(queues.command('delete <name>').description('delete a queue with its jobs')).action(
    async (name: string, options: Options) => {
      await call(portOf(options), 'DELETE /api/v1/queues/:name', { name, tenant: options.tenant });
      print('the queue is deleted');
    },
  );
}

function queuesText(report: QueuesReport): string {
  const { items, missing } = report;
  return [
    items.length === 0
      ? 'There are no queues. "shoalmq queues set" and the section "queues" of the configuration add them.'
      : alignedTable([HEADINGS, ...items.map(cellsOf)], NUMBER_COLUMNS, CELL_MAX),
    ...queueFindings(report).map(({ what, remedy }) => `${what}\n${remedy}`),
    ...(missing.length === 0 ? [] : [`This is incomplete, because ${missing.join(', ')} did not answer.`]),
  ].join('\n\n');
}

function cellsOf({
  name,
  tenant,
  filter,
  node = '-',
  state,
  members,
  depth,
  inflight,
  oldest,
  counts,
}: QueueRow): string[] {
  const age = oldest === undefined ? '-' : duration(Date.now() - oldest.publishedAtMs);
  const figures = [members, depth?.messages ?? '-', inflight, age, counts.acknowledged, counts.deadLettered];
  return [name, tenant, filter, node, state, ...figures.map(String)];
}
