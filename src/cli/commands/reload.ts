import type { Command } from 'commander';
import { call } from '../../api/io/client.js';
import { isAgreedAtConnect } from '../../config/agreed.js';
import type { ReloadReport } from '../../config/reload.js';
import { type NodeRequestOptions, portOf, printReport, withNodeOptions } from '../node-requests.js';

const HELP = `
  $ shoalmq reload --config shoalmq.yaml

The node reads the file with which it was started; --config only finds the node. SIGHUP has the same effect.
Each node of a cluster is reloaded by itself. A file with a mistake changes nothing, and the command exits with 1.`;

/** Defines the command `shoalmq reload`. */
export function addReloadCommand(program: Command): void {
  withNodeOptions(
    program.command('reload').description("apply the changes of a running node's configuration file"),
  )
    .option('--json', 'print JSON')
    .addHelpText('after', HELP)
    .action(async (options: NodeRequestOptions & { json?: true }) =>
      printReport(options, await call(portOf(options), 'POST /api/v1/config/reload'), reportText),
    );
}

function reportText({ applied, needRestart }: ReloadReport): string {
  const lines = [
    ...applied.map(key => `applied        ${key}`),
    ...needRestart.map(key => `needs restart  ${key}`),
  ];
  const agreed = applied.filter(isAgreedAtConnect);
  if (agreed.length > 0)
    lines.push(`Clients keep what they have agreed at CONNECT until they reconnect: ${agreed.join(', ')}`);
  return lines.length === 0 ? 'no key has changed' : lines.join('\n');
}
