import { type Command, Option } from 'commander';
import { hasOutgrown } from '../../../admin/control/consent.js';
import { clean } from '../../../admin/control/finding.js';
import {
  type DeviceView,
  foldingText,
  TRAFFIC_VIEWS,
  type TrafficView,
} from '../../../common/clients/device-views.js';
import type { DeviceRanking } from '../../../common/clients/devices.js';
import { counted, quote } from '../../../common/clients/words.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { byteCount } from '../arguments.js';
import { confirmDeletion, DRY_RUN, printDryRun } from '../consent.js';
import { inTenantOf } from '../device-tenant.js';
import { printReport, tenantOf, warn, warnOfNewTenant } from '../node-requests.js';
import { complain } from '../report.js';
import { clientsText, detailsText, explanationText, receiversText } from '../tables/clients.js';
import { historyText, rankingText } from '../tables/devices.js';
import { type PageOptions, printResult, type TenantOptions, TenantRequests } from '../tenant-requests.js';
import { addEndAbandonedCommand } from './end-abandoned.js';
import { addOverdueRuleCommands } from './overdue-rules.js';
import { addPassSessionsCommand } from './pass-sessions.js';
import { addTimelineCommand } from './timeline.js';

/** Defines the commands `shoalmq clients list`, `show`, `history`, `forget`, `kick` and `receivers`, and `shoalmq explain`. */

const HELP = `
Any node answers for the whole cluster. Without --tenant, a list covers all tenants, and a client id is looked for in all.

  $ shoalmq clients list                        # connected clients and stored sessions
  $ shoalmq clients list sensor- --connected    # the connected clients whose ids begin with sensor-
  $ shoalmq clients list --largest-queues
  $ shoalmq clients list --overdue              # the devices that have not published for longer than expected
  $ shoalmq clients rules set meter- --period 40min
  $ shoalmq clients list --gone                 # also --silent, --reconnecting and --loudest
  $ shoalmq clients show sensor-17
  $ shoalmq clients history sensor-17           # its last connections, and why they ended
  $ shoalmq clients timeline sensor-17          # all its connections, messages and commands
  $ shoalmq clients kick sensor-17
  $ shoalmq clients receivers home/kitchen/temperature
  $ shoalmq explain sensor-17 home/kitchen/temperature    # would it get a message there, and if not, why?`;

const EXPLAIN_HELP = `
The command publishes nothing. Without --tenant, the client id is looked for in all tenants.

  $ shoalmq explain sensor-17 home/kitchen/temperature
  $ shoalmq explain sensor-17 firmware/latest --qos 0 --bytes 2000000
  $ shoalmq explain pump-4 plant/alarm --tenant acme --json`;

const REMEDY =
  '"shoalmq clients list" shows the clients and their tenants, and --help how the command is used.';

const NAMED_MAX = 5;

interface ListOptions extends PageOptions {
  readonly contains?: string;
  readonly connected?: true;
  readonly disconnected?: true;
  readonly user?: string;
  readonly address?: string;
  readonly node?: string;
  readonly largestQueues?: true;
  readonly slowest?: true;
  readonly overdue?: true;
  readonly fold?: true;
  readonly gone?: true;
  readonly changingIds?: true;
  readonly silent?: true;
  readonly neverPublished?: true;
  readonly reconnecting?: true;
  readonly loudest?: true;
  readonly by?: TrafficView;
}

interface ForgetOptions extends TenantOptions {
  readonly prefix?: true;
}

interface KickOptions extends TenantOptions {
  readonly endSession?: true;
  readonly serverReference?: string;
  readonly reason?: string;
}

export function addClientCommands(program: Command): void {
  const requests = new TenantRequests(HELP, REMEDY);
  const clients = requests.group(program, 'clients', 'list, inspect and kick clients and their sessions');
  addList(clients, requests);
  requests
    .command(clients, 'show <id>', 'show a client with its counters, subscriptions and queue')
    .action(async (id: string, options: TenantOptions) =>
      printResult(
        options,
        await requests.request(await inTenantOf(options, id), 'GET /api/v1/clients/:id', { id }),
        detailsText,
      ),
    );
  addHistory(clients, requests);
  addOverdueRuleCommands(clients);
  addPassSessionsCommand(clients);
  addEndAbandonedCommand(clients);
  requests
    .command(clients, 'kick <id>', 'disconnect a client')
    .addHelpText('after', '\nTo disconnect all clients of a user, run "shoalmq ban add user NAME --for 90s".')
    .addOption(
      new Option('--end-session', 'delete its session too, connected or not').conflicts([
        'serverReference',
        'reason',
      ]),
    )
    .option('--server-reference <address>', 'tell an MQTT 5 client to use this server instead')
    .option('--reason <text>', 'tell an MQTT 5 client why')
    .option(...DRY_RUN)
    .action(async (id: string, options: KickOptions, command: Command) => {
      if (options.dryRun && !options.endSession) command.error('error: --dry-run needs --end-session');
      return kick(requests, id, await inTenantOf(options, id, 'changes'));
    });
  requests
    .listCommand(clients, 'receivers <topic>', 'list the subscriptions that would receive a topic')
    .action(async (topic: string, options: PageOptions) =>
      printResult(options, await requests.list(options, 'GET /api/v1/receivers', { topic }), receiversText),
    );
  new TenantRequests(EXPLAIN_HELP, REMEDY)
    .command(program, 'explain <id> <topic>', 'say whether a client would get a message and, if not, why')
    .addOption(
      new Option('-q, --qos <qos>', 'the QoS at which it is published').choices(['0', '1', '2']).default('1'),
    )
    .option('--bytes <size>', 'the size of its payload', byteCount)
    .action(async (id: string, topic: string, options: TenantOptions & { qos: string; bytes?: number }) => {
      const input = { id, topic, qos: Number(options.qos), payloadBytes: options.bytes };
      printReport(
        options,
        await requests.request(await inTenantOf(options, id), 'GET /api/v1/clients/:id/explain', input),
        explanationText,
      );
    });
}

function addList(clients: Command, requests: TenantRequests): void {
  const filters = ['contains', 'connected', 'disconnected', 'user', 'address', 'node', 'cursor'];
  const list = requests
    .listCommand(
      clients,
      'list [prefix]',
      'list clients and stored sessions, or those whose ids begin with a prefix',
    )
    .option('--contains <text>', 'only ids that contain this text')
    .option('--connected', 'only connected clients')
    .addOption(
      new Option('--disconnected', 'only stored sessions without a connection').conflicts('connected'),
    )
    .option('--user <name>', 'only the connected clients of this user')
    .option('--address <ip>', 'only the clients connected from this address, or a range such as 10.0.0.0/8')
    .option('--node <name>', 'only the clients connected to this node')
    .addOption(
      new Option('--largest-queues', 'the clients with the most queued messages').conflicts([
        ...filters,
        'slowest',
      ]),
    )
    .addOption(
      new Option('--slowest', 'the subscribers whose messages have been waiting longest').conflicts(filters),
    );
  addViewOptions(list, [...filters, 'largestQueues', 'slowest']);
  list.action(async (prefix: string | undefined, options: ListOptions) => {
    if (options.by !== undefined && !options.loudest) list.error('error: --by needs --loudest');
    const view = viewOf(options);
    if (view !== undefined) return listDevices(requests, view, prefix, options);
    if (options.fold) list.error('error: --fold needs a ranking of devices, such as --gone or --loudest');
    const { contains, user, address, node, limit, largestQueues, slowest } = options;
    if (!largestQueues && !slowest) {
      const connected = options.connected ?? (options.disconnected && false);
      const query = { prefix, contains, connected, user, address, node };
      const page = await requests.list(options, 'GET /api/v1/clients', query);
      const isSearch = Object.values({ ...query, tenant: options.tenant }).some(value => value !== undefined);
      if (page.items.length === 0) await warnOfNewTenant(options);
      const none = isSearch ? 'No client matches.' : 'No client is connected, and no session is stored.';
      return printResult(options, page, ({ items }) => clientsText(items, none));
    }
    if (prefix !== undefined) list.error('error: --largest-queues and --slowest take no prefix');
    const name = slowest ? 'GET /api/v1/slowest-subscribers' : 'GET /api/v1/largest-queues';
    const page = await requests.request(options, name, { limit });
    printResult(options, page, ({ items }) => clientsText(items, 'No message is waiting.'));
  });
}

/** Adds the options of the rankings of devices. Each excludes the others, and those named in `excluded`. */
function addViewOptions(list: Command, excluded: readonly string[]): void {
  const views = [
    new Option('--overdue', 'the devices that have not published for longer than expected'),
    new Option('--gone', 'the devices that have left, first those without a DISCONNECT'),
    new Option('--changing-ids', 'the ids that are taken for the changing ids of a device, the latest first'),
    new Option('--silent', 'the connected clients whose last PUBLISH is oldest'),
    new Option('--never-published', 'the connected clients without any PUBLISH on record'),
    new Option('--reconnecting', 'the devices that keep losing their connection, or share a client id'),
    new Option('--loudest', 'the clients with the most traffic in about the last five minutes'),
  ];
  for (const [at, view] of views.entries())
    list.addOption(view.conflicts([...excluded, ...views.slice(0, at).map(one => one.attributeName())]));
  list.option('--fold', 'show the changing ids of one device as one row');
  list.addOption(
    new Option('--by <figure>', 'the figure for --loudest, messages-in by default').choices(
      Object.keys(TRAFFIC_VIEWS),
    ),
  );
}

function viewOf(options: ListOptions): DeviceView | undefined {
  if (options.overdue) return 'overdue';
  if (options.gone) return 'gone';
  if (options.changingIds) return 'changing-ids';
  if (options.silent) return 'silent';
  if (options.neverPublished) return 'never-published';
  if (options.reconnecting) return 'reconnecting';
  return options.loudest && (options.by ?? 'messages-in');
}

async function listDevices(
  requests: TenantRequests,
  view: DeviceView,
  prefix: string | undefined,
  options: ListOptions,
): Promise<void> {
  const ranking = await requests.request(options, 'GET /api/v1/devices', {
    view,
    prefix,
    limit: options.limit,
    fold: options.fold,
  });
  const { items, total, counts } = ranking;
  if (total === 0) await warnOfNewTenant(options);
  printReport(options, ranking, () => rankingText(view, ranking));
  if (options.json) return;
  if (total > items.length)
    complain(`these are the first ${items.length} of ${total}: raise --limit, or give a prefix`);
  if (view === 'overdue' && counts.inGrace > 0)
    complain(`${counted(counts.inGrace, 'late device')} may still return after the broker's downtime`);
  if (view !== 'changing-ids' && (view === 'overdue' || options.fold) && counts.changingIds > 0)
    complain(`${foldingText(counts.changingIds)}: --changing-ids lists them`);
}

function addHistory(clients: Command, requests: TenantRequests): void {
  requests
    .command(
      clients,
      'history <id>',
      'show the state of a device and its last connections, also if it is gone',
    )
    .action(async (id: string, options: TenantOptions) =>
      printReport(
        options,
        await requests.request(await inTenantOf(options, id), 'GET /api/v1/devices/:id', { id, fold: true }),
        historyText,
      ),
    );
  addTimelineCommand(clients);
  requests
    .command(clients, 'forget <id>', "delete the records of a device's past connections; its session stays")
    .option('--prefix', 'forget all devices whose ids begin with the argument')
    .option('-y, --yes', 'do not ask for confirmation at a terminal')
    .option(...DRY_RUN)
    .action(async (id: string, options: ForgetOptions, command: Command) => {
      if (options.dryRun && !options.prefix) command.error('error: --dry-run needs --prefix');
      if (options.prefix && id === '') command.error('error: the prefix must not be empty');
      return options.prefix
        ? forgetAll(requests, id, options)
        : forget(requests, id, await inTenantOf(options, id, 'changes'));
    });
}

function forgottenText(done: string, missing: readonly string[], what: string): string {
  return clean(
    missing.length === 0
      ? done
      : `${done}; ${missing.join(', ')} did not answer, and will forget ${what} later`,
  );
}

async function forget(requests: TenantRequests, id: string, options: TenantOptions): Promise<void> {
  const result = await requests.request(options, 'DELETE /api/v1/devices/:id', { id });
  const done = result.wasKnown
    ? `the past connections of ${id} are forgotten`
    : `no past connection of ${id} was found`;
  printReport(options, result, () => forgottenText(done, result.missing, 'it'));
}

function forgettingWarnings({ counts: { recordedConnected }, items, total }: DeviceRanking): string[] {
  const names = items.map(({ clientId }) => quote(clientId)).join(', ');
  return [
    recordedConnected > 0 && `the prefix also covers ${counted(recordedConnected, 'connected device')}`,
    total > 0 &&
      `the prefix covers ${counted(total, 'overdue device')}, which may no longer be reported: ${names}${total > items.length ? ' and others' : ''}`,
  ].filter(warning => warning !== false);
}

async function forgetAll(requests: TenantRequests, prefix: string, options: ForgetOptions): Promise<void> {
  const asks = process.stdin.isTTY && !options.yes;
  for (let shown: number | undefined; options.dryRun || asks;) {
    // Without a tenant, the ranking would count all tenants.
    const scope = { ...options, tenant: (await tenantOf(options)) ?? DEFAULT_TENANT };
    const query = { view: 'overdue', prefix, limit: NAMED_MAX } as const;
    const ranking = await requests.request(scope, 'GET /api/v1/devices', query);
    const { recorded } = ranking.counts;
    if (shown !== undefined && !hasOutgrown([shown], [recorded])) break;
    shown = recorded;
    if (ranking.missing.length > 0)
      complain(`no answer from ${clean(ranking.missing.join(', '))}: its devices are not counted`);
    for (const warning of forgettingWarnings(ranking)) warn(warning);
    if (options.dryRun) return printDryRun(options, { deviceRecords: recorded });
    if (recorded > 0)
      await confirmDeletion(
        `this deletes the past connections of ${counted(recorded, 'client id')}`,
        options,
      );
  }
  const result = await requests.request(options, 'DELETE /api/v1/devices', { prefix });
  const done = `the past connections of ${counted(result.forgotten, 'device')} with the prefix ${quote(prefix)} are forgotten`;
  printReport(options, result, () => forgottenText(done, result.missing, 'them'));
}

async function kick(requests: TenantRequests, id: string, options: KickOptions): Promise<void> {
  if (options.dryRun) {
    const { subscriptionCount, queuedMessages } = await requests.request(options, 'GET /api/v1/clients/:id', {
      id,
    });
    return printDryRun(options, { sessions: 1, subscriptions: subscriptionCount, queuedMessages });
  }
  const name = clean(options.tenant === undefined ? id : `${id} of the tenant ${options.tenant}`);
  if (options.endSession) {
    await requests.request(options, 'DELETE /api/v1/clients/:id/session', { id });
    return printResult(options, { ended: true }, () => `the session of ${name} is ended`);
  }
  const body = { serverReference: options.serverReference, reason: options.reason };
  const kicked = await requests.request(options, 'POST /api/v1/clients/:id/kick', { id, body });
  printReport(options, kicked, () => `${name} is disconnected; it may connect again`);
}
