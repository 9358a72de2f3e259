import { setTimeout as sleep } from 'node:timers/promises';
import type { Command } from 'commander';
import { type AdminPort, call } from '../../../admin/api/io/client.js';
import { clean } from '../../../admin/control/finding.js';
import type { NodeRow } from '../../../admin/ops/maintenance/commands.js';
import { secondCount, wholeNumber } from '../arguments.js';
import { commandGroup, type NodeRequestOptions, portOf, print } from '../node-requests.js';
import { refused } from '../report.js';
import { drainedText, drainingText, givingText, heldText, spreadText } from '../tables/node.js';
import { warnOfLeavingArchive } from './archive.js';

/** Defines the commands `shoalmq node …`, which drain nodes and rebalance clients. */

const NODE_HELP = `
Empty a node before you stop it, and its clients hardly notice:

  $ shoalmq node drain b --config shoalmq.yaml     # asks any node of the cluster to have b drained
  $ shoalmq node drain --config shoalmq.yaml       # on b itself, for example in a script that runs before its stop

First /readyz of the node fails, so that load balancers send no new clients there. After --notice seconds its clients are
sent to other nodes, --rate a second; then other nodes take over its ranges and votes. The command shows the progress and
ends when the node may be stopped; Ctrl-C ends only the command. The node serves again after a restart, or after

  $ shoalmq node undrain b --config shoalmq.yaml

Clients stay where they are when a node joins. To move some of them away from nodes that have more than their share:

  $ shoalmq node rebalance --rate 100 --config shoalmq.yaml`;

const POLL_MS = 500;
const RATE = 500;
const NOTICE_SECONDS = 10;

type Options = NodeRequestOptions & { rate: number; notice: number; forGood?: true };

export function addNodeCommands(program: Command): void {
  const [define] = commandGroup(
    program,
    'node',
    'empty a node before it is stopped, and spread clients over all of them',
    NODE_HELP,
  );
  const paced = (command: Command) =>
    command.option('--rate <clients>', 'how many clients each node sends away a second', wholeNumber, RATE);
  paced(
    define(
      'drain [name]',
      'move clients and ranges of a node to the others; default: of the node that is asked',
    ),
  )
    .option(
      '--notice <seconds>',
      'time from the first failing /readyz until clients are sent away',
      secondCount,
      NOTICE_SECONDS,
    )
    .option('--for-good', 'the node will not come back: remove it as a voter of all ranges')
    .option('--force', 'even if it is the last node, or needed for a majority')
    .action((name: string | undefined, options: Options) => drain(portOf(options), name, options));
  define('undrain [name]', 'let a drained node serve again').action(
    async (name: string | undefined, options: Options) => {
      const row = await call(portOf(options), 'POST /node/undrain', { body: { node: name } });
      print(`${clean(row.name)} serves again`);
    },
  );
  paced(define('rebalance', 'move clients away from nodes that have more than their share')).action(
    (options: Options) => rebalance(portOf(options), options),
  );
}

async function drain(port: AdminPort, name: string | undefined, options: Options): Promise<void> {
  const { rate: clientsPerSecond, notice: noticeSeconds, forGood = false, force: forced = false } = options;
  const body = { node: name, clientsPerSecond, noticeSeconds, forGood, forced };
  let row = await call(port, 'POST /node/drain', { body });
  if (forGood) await warnOfLeavingArchive(port, row.name);
  for (let printed = ''; row.phase !== 'drained'; row = await refreshRow(port, row)) {
    const text = drainingText(row);
    if (text !== printed) process.stderr.write(`${text}\n`);
    printed = text;
    if (forGood && row.phase === 'ranges' && row.votesHeld > 0) throw refused(heldText(row));
    await sleep(POLL_MS);
  }
  print(drainedText(row, forGood));
}

/** Fetches the current state of a node that is being drained. */
async function refreshRow(port: AdminPort, before: NodeRow): Promise<NodeRow> {
  const { nodes } = await call(port, 'GET /node/maintenance');
  const row = nodes.find(({ id }) => id === before.id);
  const name = clean(before.name);
  if (row === undefined) throw refused(`${name} has gone before it was drained`);
  if (row.phase === 'serving') throw refused(`${name} serves again: somebody has undrained it`);
  // If the node does not answer this time, its previous state stands.
  return row.phase === null ? before : row;
}

async function rebalance(port: AdminPort, { rate: clientsPerSecond }: Options): Promise<void> {
  const report = await call(port, 'POST /node/rebalance', { body: { clientsPerSecond } });
  process.stderr.write(`${givingText(report)}\n`);
  for (;;) {
    const { nodes } = await call(port, 'GET /node/maintenance');
    if (!nodes.some(({ shedding }) => shedding)) return print(spreadText(nodes));
    await sleep(POLL_MS);
  }
}
