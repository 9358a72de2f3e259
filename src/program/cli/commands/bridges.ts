import type { Command } from 'commander';
import { call } from '../../../admin/api/io/client.js';
import { clean } from '../../../admin/control/finding.js';
import { bridgeFindings } from '../../../admin/ops/bridges/report.js';
import { counted } from '../../../common/clients/words.js';
import { type BridgesReport, droppedOf } from '../../../common/contract/bridges.js';
import { withCount } from '../counting.js';
import { type NodeRequestOptions, nodeCommand, portOf, print, printCall } from '../node-requests.js';
import { complain } from '../report.js';
import { type Columns, tableOf } from '../tables/table.js';
import { addStoredBridgeCommands } from './stored-bridges.js';

/** Defines the commands `shoalmq bridges …`. */

const COLUMNS: Columns<BridgesReport['items'][number]> = {
  BRIDGE: ({ name }) => name,
  TENANT: ({ tenant }) => tenant || '(all)',
  URL: ({ url }) => url,
  NODE: ({ durable, node }) => (durable === false ? '(all)' : node),
  STATE: ({ state }) => state,
  BACKLOG: { right: ({ backlog }) => backlog?.messages },
  OUT: row => row.out.forwarded,
  IN: row => row.in.forwarded,
  DROPPED: row => droppedOf(row.in) + droppedOf(row.out) + (row.backlog?.dropped ?? 0),
};
const CELL_MAX = 80;
const SKIP_HELP = `
Use this if one message makes the target fail or hang, so that its topic waits.
"shoalmq dead-letters resend NAME" sends the message again.`;

export function addBridgesCommand(program: Command): void {
  const bridges = nodeCommand(program, 'bridges', 'show the state of bridges and sinks, or change them')
    .option('--tenant <tenant>', 'for this tenant only; default: for all tenants')
    .option('--json', 'print JSON instead of a table')
    .action((options: NodeRequestOptions) =>
      printCall(options, 'GET /api/v1/bridges', { tenant: options.tenant }, bridgesText),
    );
  nodeCommand(bridges, 'hand-over <name> <sink>', 'give the backlog of a renamed or removed bridge to a sink')
    .option('--tenant <tenant>', 'default: the default tenant')
    .action(handOver);
  nodeCommand(bridges, 'skip <name>', 'move the oldest message of a bridge or sink to its dead letters')
    .addHelpText('after', SKIP_HELP)
    .action(async (name: string, options: NodeRequestOptions) => {
      const { topics } = await call(portOf(options), 'POST /api/v1/bridges/:name/skip', { name });
      for (const topic of topics) print(`moved a message on ${clean(topic)} to the dead letters of ${name}`);
    });
  addStoredBridgeCommands(bridges);
}

async function handOver(name: string, to: string, options: NodeRequestOptions): Promise<void> {
  const request = { name, tenant: options.tenant, body: { to } };
  let count = 0;
  await withCount('handed over', 'message', async onCount => {
    for (let isDone = false; !isDone;) {
      const step = await call(portOf(options), 'POST /api/v1/bridges/:name/hand-over', request);
      count += step.count;
      onCount(count);
      isDone = step.isDone;
      if (step.isOrdered === false && count > 0)
        complain(`${to} may have written newer messages before these; their timestamps give the true order`);
    }
  });
  print(`handed ${counted(count, 'message')} to ${to}`);
}

function bridgesText(report: BridgesReport): string {
  const { items, missing } = report;
  return [
    items.length === 0
      ? 'There are no bridges. The section "bridges" of the configuration adds them, and so does "shoalmq bridges set".'
      : tableOf(items, COLUMNS, CELL_MAX),
    ...bridgeFindings(report, Date.now()).map(({ what, remedy }) => `${what}\n${remedy}`),
    ...(missing.length === 0 ? [] : [`This is incomplete, because ${missing.join(', ')} did not answer.`]),
  ].join('\n\n');
}
