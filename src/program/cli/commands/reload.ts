import type { Command } from 'commander';
import type { ResultOf } from '../../../admin/api/calls.js';
import { call } from '../../../admin/api/io/client.js';
import { clean } from '../../../admin/control/finding.js';
import { isAgreedAtConnect } from '../../../broker/config/agreed.js';
import { quote } from '../../../common/clients/words.js';
import { countText } from '../../../integrations/archive/changes.js';
import { type NodeRequestOptions, nodeCommand, portOf, printReport } from '../node-requests.js';
import { refused } from '../report.js';

const HELP = `
  $ shoalmq reload --config shoalmq.yaml

The node reads the file with which it was started; --config only finds the node. SIGHUP has the same effect.
Each node of a cluster is reloaded by itself. A file with a mistake changes nothing, and the command exits with 1.
If lower limits of the archive would delete messages, the node counts them, and keeps the earlier limits until you pass --force.`;

/** Defines the command `shoalmq reload`. */
export function addReloadCommand(program: Command): void {
  nodeCommand(program, 'reload', "apply the changes of a running node's configuration file", HELP)
    .option('--force', 'accept that lower limits of the archive delete messages')
    .option('--json', 'print JSON')
    .action(async (options: NodeRequestOptions) => {
      const { force } = options;
      const report = await call(portOf(options), 'POST /api/v1/config/reload', { force });
      printReport(options, report, () => reportText(report, force));
      if (force || report.archiveLosses === undefined) return;
      throw refused(
        'the archive keeps its earlier limits',
        'To delete these messages, add --force. To keep them, raise the limits in the file again.',
      );
    });
}

function reportText(
  { applied, needRestart, archiveLosses = [] }: ResultOf<'POST /api/v1/config/reload'>,
  isForced = false,
): string {
  const lines = [
    ...applied.map(key => `applied        ${key}`),
    ...needRestart.map(key => `needs restart  ${key}`),
    ...archiveLosses.map(
      loss =>
        `${isForced ? 'deleted      ' : 'would delete '}  ${countText(loss)} in the archive of tenant ${clean(quote(loss.tenant))}`,
    ),
  ];
  const agreed = applied.filter(isAgreedAtConnect);
  if (agreed.length > 0)
    lines.push(`Clients keep what they have agreed at CONNECT until they reconnect: ${agreed.join(', ')}`);
  return lines.length === 0 ? 'no key has changed' : lines.join('\n');
}
