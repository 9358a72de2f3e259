import { once } from 'node:events';
import { createInterface } from 'node:readline/promises';
import type { Command } from 'commander';
import type { AdminPort } from '../admin/io/client.js';
import { findAdmin } from '../admin/io/client.js';
import type { Config } from '../config/config.js';
import { DEFAULT_GROUP } from '../config/services.js';

/** What all commands have in common that ask a running node. */

export interface AskingOptions {
  config?: string;
  set: string[];
  url?: string;
  tokenFile?: string;
  group?: string;
}

/** How `cli.ts` reads the configuration. */
export interface ConfigReader {
  readonly withConfig: (command: Command) => Command;
  readonly configOf: (options: AskingOptions) => Config;
}

/** Gives the command the options that name a node. */
export function asking(command: Command, { withConfig }: ConfigReader): Command {
  return withConfig(command)
    .option('--url <url>', 'administration port of the node; default: found in its data directory')
    .option('--token-file <file>', 'its token; default: admin.token in the data directory');
}

/** The node that they name. */
export function portOf(options: AskingOptions, { configOf }: ConfigReader): AdminPort {
  const port = findAdmin(configOf(options), options);
  return options.group === undefined ? port : ofGroup(port, options.group);
}

/** The same, asked of the stores of a group of tenants. */
export function ofGroup(port: AdminPort, group: string): AdminPort {
  if (group === '' || group === DEFAULT_GROUP) return port;
  return { ...port, scope: `/groups/${encodeURIComponent(group)}` };
}

/** Gives a command that is about stores the option that names those of a group. */
export function askingStores(command: Command, reader: ConfigReader): Command {
  return asking(command, reader).option(
    '--group <name>',
    'about the stores of this group of tenants (storage.groups)',
  );
}

export function print(text: string): void {
  process.stdout.write(`${text}\n`);
}

/** False also when the input ends; Ctrl-C ends the command. */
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
