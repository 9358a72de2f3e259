import { type Command, Option } from 'commander';
import type { ResultOf } from '../../../admin/api/calls.js';
import { call } from '../../../admin/api/io/client.js';
import { clean, list } from '../../../admin/control/finding.js';
import type { Amounts, Lag } from '../../../admin/ops/lag/readings.js';
import { LAG_KINDS } from '../../../admin/ops/lag/table.js';
import { ageText, membersText, outlookText } from '../../../admin/ops/lag/words.js';
import { bytesText } from '../../../common/base/units.js';
import { counted, silenceOf } from '../../../common/clients/words.js';
import { wholeNumber } from '../arguments.js';
import { changeSetting, withConsent } from '../consent.js';
import {
  commandGroup,
  type NodeRequestOptions,
  portOf,
  printCall,
  withNodeOptions,
} from '../node-requests.js';
import { refused } from '../report.js';
import { type Columns, tableOf } from '../tables/table.js';

/** Defines the commands `shoalmq lag …`. */

const HELP = `
  $ shoalmq lag                                # what is behind, and when will it have caught up?
  $ shoalmq lag show ingest                    # which member holds the backlog?
  $ shoalmq lag end '$share/old/fleet/#'       # nobody needs this group any more

The table lists shared groups, queues, sinks, bridges and the sessions with the longest queues, the oldest backlog first.
A message waits until it is acknowledged. A count with ~ is estimated.`;

const CELL_MAX = 60;

const AMOUNTS: Columns<Amounts> = {
  WAITING: { right: ({ messages, isEstimate }) => `${isEstimate ? '~' : ''}${messages}` },
  SIZE: { right: ({ bytes }) => (bytes === 0 ? undefined : bytesText(bytes)) },
  OLDEST: { right: ageText },
};

const COLUMNS: Columns<Lag> = {
  KIND: ({ kind }) => kind,
  NAME: ({ name }) => name,
  TENANT: ({ tenant }) => tenant || '(all)',
  ...AMOUNTS,
  'IN/S': { right: ({ inPerSecond }) => rateText(inPerSecond) },
  'OUT/S': { right: ({ outPerSecond }) => rateText(outPerSecond) },
  OUTLOOK: outlookText,
  MEMBERS: membersText,
};

type Options = NodeRequestOptions & { kind?: Lag['kind']; limit?: number };

export function addLagCommands(program: Command): void {
  const [define, lag] = commandGroup(
    program,
    'lag',
    'show how far groups, queues and sinks are behind',
    HELP,
  );
  const withChoices = (command: Command, items: string) =>
    command
      .addOption(new Option('--kind <kind>', 'only backlogs of this kind').choices(LAG_KINDS))
      .option('--tenant <tenant>', 'for this tenant only; default: for all tenants')
      .option('--limit <number>', `how many ${items} to list; default: 100`, wholeNumber)
      .option('--json', 'print JSON instead of a table');
  const all = lag.command('list', { isDefault: true }).description('list the backlogs, the oldest first');
  withChoices(withNodeOptions(all), 'backlogs').action((options: Options) => {
    const { tenant, kind, limit } = options;
    return printCall(options, 'GET /api/v1/lag', { tenant, kind, limit }, listText);
  });
  withChoices(
    define('show <name>', 'show the members of the backlog whose name contains this'),
    'members',
  ).action(async (text: string, options: Options) => {
    const { tenant, kind, name } = await find(text, options);
    const input = { tenant, kind, name, limit: options.limit };
    await printCall(options, 'GET /api/v1/lag/:kind/:name', input, detailsText);
  });
  withConsent(
    define(
      'end <group>',
      'unsubscribe the offline members of a shared group, and end the sessions that have no other subscription',
    ),
  )
    .option('--tenant <tenant>', 'default: the default tenant')
    .option('--json', 'print JSON')
    .action(async (name: string, options: Options) => {
      await changeSetting(
        options,
        'DELETE /api/v1/lag/group/:name',
        { name, tenant: options.tenant },
        ({ unsubscribed = 0, endedSessions = 0 }) =>
          `the group has ended: unsubscribed ${counted(unsubscribed, 'member')}, and ended ${counted(endedSessions, 'session')}`,
      );
    });
}

async function find(contains: string, options: Options): Promise<Lag> {
  const { tenant, kind } = options;
  const { items } = await call(portOf(options), 'GET /api/v1/lag', { tenant, kind, contains });
  const exact = items.filter(({ name }) => name === contains);
  const found = exact.length > 0 ? exact : items;
  if (found.length === 1) return found[0]!;
  if (found.length === 0) throw refused('no backlog has such a name', '"shoalmq lag" lists them.');
  throw refused(
    clean(
      `several backlogs match: ${list(found.map(one => `the ${one.kind} ${one.name} of ${one.tenant}`))}`,
    ),
    'Give the whole name, and --kind or --tenant.',
  );
}

function rateText(rate: number | undefined): string | undefined {
  return rate?.toFixed(rate > 0 && rate < 10 ? 1 : 0);
}

function listText({ items, total, ...report }: ResultOf<'GET /api/v1/lag'>): string {
  const table =
    total === 0
      ? 'There is no shared group, queue, sink or bridge, and no session with a long queue.'
      : tableOf(items, COLUMNS, CELL_MAX);
  return [table, ...notesOf(total - items.length, report.missing)].join('\n\n');
}

function detailsText(row: ResultOf<'GET /api/v1/lag/:kind/:name'>): string {
  const members = tableOf(row.members, {
    MEMBER: ({ clientId }) => clientId,
    STATE: ({ connected }) => (connected ? 'connected' : 'offline'),
    ...AMOUNTS,
  });
  const unlisted = row.connectedMembers + row.offlineMembers - row.members.length;
  return [
    tableOf([row], COLUMNS, CELL_MAX),
    ...(row.members.length > 0 && (row.kind === 'group' || row.kind === 'queue') ? [members] : []),
    ...notesOf(unlisted, row.missing),
  ].join('\n\n');
}

function notesOf(unlisted: number, missing: readonly string[]): string[] {
  return [
    ...(unlisted === 0 ? [] : [`Raise --limit to see ${unlisted} more.`]),
    ...(missing.length === 0 ? [] : [clean(`This may be incomplete, because ${silenceOf(missing)}.`)]),
  ];
}
