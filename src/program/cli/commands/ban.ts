import { Argument, type Command } from 'commander';
import { call, callPages } from '../../../admin/api/io/client.js';
import { type BanKind, canonicalRange } from '../../../broker/records/bans.js';
import { durationSeconds } from '../arguments.js';
import { DRY_RUN, printDryRun } from '../consent.js';
import {
  commandGroup,
  type NodeRequestOptions,
  portOf,
  print,
  printCall,
  printReport,
  tenantOf,
} from '../node-requests.js';
import { bansText, banText, targetText } from '../tables/access.js';

/** Defines the commands `shoalmq ban …`. */

const HELP = `
  $ shoalmq ban add client sensor-17 --for 2h --reason 'floods the broker'
  $ shoalmq ban add user mallory --tenant acme
  $ shoalmq ban add address 203.0.113.0/24
  $ shoalmq ban list
  $ shoalmq ban remove client sensor-17

A ban disconnects the matching clients on all nodes, and refuses them until it ends. Their stored sessions stay.`;

const KINDS = { client: 'clientId', user: 'user', address: 'address' } as const satisfies Record<
  string,
  BanKind
>;

type Kind = keyof typeof KINDS;
type Options = NodeRequestOptions & {
  for?: number;
  reason?: string;
};

export function addBanCommands(program: Command): void {
  const [inGroup] = commandGroup(program, 'ban', 'ban client ids, users and addresses', HELP);
  const define = (name: string, description: string) =>
    inGroup(name, description).option('--tenant <tenant>', 'for this tenant only; default: for all tenants');
  const targeted = (command: Command) =>
    command.addArgument(new Argument('<kind>').choices(Object.keys(KINDS))).argument('<who>');
  targeted(define('add', 'ban a client id, a user, an address or a range of addresses'))
    .option(
      '--for <duration>',
      'end the ban after this time, such as 90s, 15m, 2h or 7d; default: never',
      durationSeconds,
    )
    .option('--reason <text>', 'a note for other operators; clients do not see it')
    .option('--json', 'print JSON')
    .action(async (kind: Kind, who: string, options: Options) => {
      const { tenant, reason, for: seconds } = options;
      const body = { kind: KINDS[kind], who, seconds, reason };
      await printCall(options, 'POST /api/v1/bans', { tenant, body }, banText);
    });
  define('list', 'list the bans that are in force; with --tenant, those that apply to it')
    .option('--json', 'print JSON instead of a table')
    .action(async (options: Options) => {
      const { items } = await callPages(portOf(options), 'GET /api/v1/bans', { tenant: options.tenant });
      printReport(options, { items }, () => bansText(items));
    });
  targeted(define('remove', 'end a ban'))
    .option(...DRY_RUN)
    .action(async (kind: Kind, who: string, options: Options) => {
      if (options.dryRun) return printDryRun(options, { bans: await countBans(KINDS[kind], who, options) });
      const target = { kind: KINDS[kind], who, tenant: options.tenant };
      await call(portOf(options), 'DELETE /api/v1/bans/:kind/:who', target);
      print(`the ban of ${targetText(target)} is removed`);
    });
}

async function countBans(kind: BanKind, text: string, options: Options): Promise<number> {
  const tenant = await tenantOf(options);
  const who = kind === 'address' ? canonicalRange(text) : text;
  const { items } = await callPages(portOf(options), 'GET /api/v1/bans', { tenant });
  return items.filter(ban => ban.kind === kind && ban.who === who && ban.tenant === tenant).length;
}
