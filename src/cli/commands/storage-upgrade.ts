import type { Command } from 'commander';
import { call } from '../../api/io/client.js';
import { ShoalError } from '../../base/errors.js';
import { agrees, type NodeRequestOptions, portOf, print, withNodeOptions } from '../node-requests.js';

const HELP = `
  $ shoalmq backup before.backup --config shoalmq.yaml
  $ shoalmq storage upgrade --config shoalmq.yaml

A node without a cluster keeps its storage format after an upgrade, so that it can go back. This command switches it to
the newest format, which settings such as features.queueQos0 need. There is no way back, except through an earlier backup.

The node must be running, and its clients stay connected. If the command is interrupted, run it again.`;

type Options = NodeRequestOptions & { readonly yes?: true };

/** Defines the command `shoalmq storage upgrade`. */
export function addStorageUpgrade(storage: Command): void {
  withNodeOptions(
    storage.command('upgrade').description('switch a running lone node to the newest storage format'),
  )
    .option('-y, --yes', 'do not ask')
    .addHelpText('after', HELP)
    .action(upgrade);
}

async function upgrade(options: Options): Promise<void> {
  const port = portOf(options);
  const { level, newestLevel } = await call(port, 'GET /api/v1/storage/format');
  if (level === newestLevel) return print(`The storage already has the newest format, ${level}.`);
  print(
    `The storage has format ${level}. There is no way back from format ${newestLevel}: older releases will refuse the data directory.`,
  );
  if (!options.yes && !(process.stdin.isTTY && (await agrees('Switch it? [y/N] '))))
    throw new ShoalError('SHOAL_ADMIN_REFUSED', 'the format is unchanged', {
      remedy: 'Make a backup, and then answer with "y" or add --yes.',
    });
  const raised = await call(port, 'POST /api/v1/storage/upgrade');
  print(
    `The storage has format ${raised.level} now. The settings that need it reach each session at its next connection.`,
  );
}
