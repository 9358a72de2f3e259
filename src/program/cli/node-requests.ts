import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { createInterface } from 'node:readline/promises';
import { type Command, Option } from 'commander';
import type { InputOf, ResultOf, RouteName } from '../../admin/api/calls.js';
import { type AdminPort, call, findAdmin } from '../../admin/api/io/client.js';
import { clean, list } from '../../admin/control/finding.js';
import { type Config, loadConfig } from '../../broker/config/config.js';
import { DEFAULT_GROUP } from '../../broker/config/services.js';
import { ShoalError } from '../../common/base/errors.js';
import { DEFAULT_TENANT } from '../../common/plugin/plugin.js';

/** Holds the options and helpers that are shared by all commands that query a running node. */

/** The options that many commands have. Each command defines only those that it needs. */
export interface NodeRequestOptions {
  config?: string;
  set: string[];
  url?: string;
  tokenFile?: string;
  group?: string;
  tenant?: string;
  json?: true;
  dryRun?: true;
  yes?: true;
  force?: true;
}

export type ConfigOptions = Pick<NodeRequestOptions, 'config' | 'set'>;

export function withConfig(command: Command): Command {
  return command
    .addOption(new Option('-c, --config <file>', 'YAML configuration file').env('SHOALMQ_CONFIG'))
    .option(
      '-s, --set <key=value>',
      'set one key; can be repeated',
      (entry: string, all: string[]) => [...all, entry],
      [],
    );
}

export function configOf({ config, set }: ConfigOptions): Config {
  return loadConfig({ file: config, set, env: process.env });
}

/** Returns a hint if no file is named although the current folder has one. Loading it would change existing setups. */
export function unloadedFileHint(file: string | undefined): string | undefined {
  if (file !== undefined || !existsSync('shoalmq.yaml')) return undefined;
  return 'shoalmq.yaml in this folder is not loaded; name it with --config shoalmq.yaml, or in SHOALMQ_CONFIG';
}

/** Adds the options that select a node to a command. */
export function withNodeOptions(command: Command): Command {
  return withConfig(command)
    .option('--url <url>', 'administration port of the node; default: found in its data directory')
    .option(
      '--token-file <file>',
      'its token, or an API key as KEY:SECRET; default: admin.token in the data directory',
    );
}

/** Adds a command that asks a node. `help` follows its options. */
export function nodeCommand(parent: Command, usage: string, description: string, help?: string): Command {
  const command = withNodeOptions(parent.command(usage).description(description));
  return help === undefined ? command : command.addHelpText('after', help);
}

/** Adds a group of such commands with one help. Returns a function that adds a command to it, and the group. */
export function commandGroup(parent: Command, name: string, about: string, help: string) {
  const group = parent.command(name).description(about).addHelpText('after', help);
  return [
    (usage: string, description: string) => nodeCommand(group, usage, description, help),
    group,
  ] as const;
}

/** Returns the administration port that the options select. */
export function portOf(options: NodeRequestOptions): AdminPort {
  const port = findAdmin(configOf(options), options, unloadedFileHint(options.config));
  return options.group === undefined ? port : ofGroup(port, options.group);
}

/** Returns the tenant that the options name, or else the one to which the command's key is bound. */
export async function tenantOf(options: NodeRequestOptions): Promise<string | undefined> {
  return options.tenant ?? (await call(portOf(options), 'GET /api/v1/session')).tenant;
}

/** Scopes an administration port to the stores of one group. */
export function ofGroup(port: AdminPort, group: string): AdminPort {
  if (group === '' || group === DEFAULT_GROUP) return port;
  return { ...port, scope: `/groups/${encodeURIComponent(group)}` };
}

/** Adds the options that select a node and a store group to a command. */
export function withStoreOptions(command: Command): Command {
  return withNodeOptions(command).option(
    '--group <name>',
    'about the stores of this group of tenants (storage.groups)',
  );
}

export function print(text: string): void {
  process.stdout.write(`${text}\n`);
}

/** Prints a node's response as it is for `--json`, and otherwise for people. Its warnings go to standard error. */
export function printReport<Report>(
  { json }: { readonly json?: true },
  report: Report,
  textOf: (report: Report) => string,
): void {
  print(json ? JSON.stringify(report) : textOf(report));
  for (const text of (report as { warnings?: readonly string[] }).warnings ?? []) warn(text);
}

/** Calls a route, and prints its response. */
export async function printCall<Name extends RouteName>(
  options: NodeRequestOptions,
  name: Name,
  input: InputOf<Name>,
  textOf: (result: ResultOf<Name>) => string,
): Promise<void> {
  printReport(options, await call(portOf(options), name, input), textOf);
}

export function warn(text: string): void {
  process.stderr.write(`warning: ${clean(text)}\n`);
}

/**
 * Warns if `--tenant` names a tenant of which the cluster knows nothing, because the first data for a misspelt name
 * creates that tenant. A failure is left to the command, which meets it too.
 */
export async function warnOfNewTenant(options: NodeRequestOptions): Promise<void> {
  const { tenant } = options;
  if (tenant === undefined || tenant === DEFAULT_TENANT) return;
  try {
    const port = portOf(options);
    const caller = await call(port, 'GET /api/v1/session');
    if (caller.role === 'publisher' || caller.tenant !== undefined) return;
    if ((await call(port, 'GET /api/v1/tenants', { tenant })).items.length > 0) return;
    const names = (await call(port, 'GET /api/v1/tenants')).items.map(({ name }) => name);
    const known = names.length === 0 ? '' : ` The known tenants are ${list(names)}.`;
    warn(
      `The tenant ${JSON.stringify(tenant)} is new: it has no settings, users, clients or stored data so far.${known}`,
    );
  } catch (error) {
    if (!(error instanceof ShoalError)) throw error;
  }
}

/** Asks a yes/no question on the terminal. The end of input counts as no, and Ctrl-C ends the command. */
export async function agrees(request: string): Promise<boolean> {
  const terminal = createInterface({ input: process.stdin, output: process.stderr });
  terminal.on('SIGINT', () => process.exit(130));
  const ended = once(terminal, 'close').then(() => '');
  try {
    return /^y(es)?$/i.test((await Promise.race([terminal.question(request), ended])).trim());
  } finally {
    terminal.close();
  }
}
