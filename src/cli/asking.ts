import { once } from 'node:events';
import { createInterface } from 'node:readline/promises';
import type { Command } from 'commander';
import type { AdminPort } from '../api/io/client.js';
import { askAdmin, findAdmin, withQuery } from '../api/io/client.js';
import type { Config } from '../config/config.js';
import { DEFAULT_GROUP } from '../config/services.js';

/** Holds the options and helpers that are shared by all commands that query a running node. */

export interface AskingOptions {
  config?: string;
  set: string[];
  url?: string;
  tokenFile?: string;
  group?: string;
}

/** The functions with which `command-line.ts` adds the configuration options and loads the configuration. */
export interface ConfigReader {
  readonly withConfig: (command: Command) => Command;
  readonly configOf: (options: AskingOptions) => Config;
}

/** Adds the options that select a node to a command. */
export function asking(command: Command, { withConfig }: ConfigReader): Command {
  return withConfig(command)
    .option('--url <url>', 'administration port of the node; default: found in its data directory')
    .option(
      '--token-file <file>',
      'its token, or an API key as KEY:SECRET; default: admin.token in the data directory',
    );
}

/** Returns the administration port that the options select. */
export function portOf(options: AskingOptions, { configOf }: ConfigReader): AdminPort {
  const port = findAdmin(configOf(options), options);
  return options.group === undefined ? port : ofGroup(port, options.group);
}

/** Scopes an administration port to the stores of one group. */
export function ofGroup(port: AdminPort, group: string): AdminPort {
  if (group === '' || group === DEFAULT_GROUP) return port;
  return { ...port, scope: `/groups/${encodeURIComponent(group)}` };
}

/** Adds the options that select a node and a store group to a command. */
export function askingStores(command: Command, reader: ConfigReader): Command {
  return asking(command, reader).option(
    '--group <name>',
    'about the stores of this group of tenants (storage.groups)',
  );
}

export function print(text: string): void {
  process.stdout.write(`${text}\n`);
}

/** Asks a yes/no question on the terminal. The end of input counts as no, and Ctrl-C ends the command. */
export async function agrees(question: string): Promise<boolean> {
  const terminal = createInterface({ input: process.stdin, output: process.stderr });
  terminal.on('SIGINT', () => process.exit(130));
  const ended = once(terminal, 'close').then(() => '');
  try {
    return /^y(es)?$/i.test((await Promise.race([terminal.question(question), ended])).trim());
  } finally {
    terminal.close();
  }
}

/** Returns the items of all pages of a list. */
export async function allPages<Item>(
  port: AdminPort,
  path: string,
  tenant: string | undefined,
): Promise<Item[]> {
  const items: Item[] = [];
  for (let cursor: string | undefined = ''; cursor !== undefined; ) {
    const page: { items: Item[]; cursor?: string } = await askAdmin(
      port,
      'GET',
      withQuery(path, { tenant, cursor, limit: 1_000 }),
    );
    items.push(...page.items);
    cursor = page.cursor;
  }
  return items;
}
