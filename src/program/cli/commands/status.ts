/** Defines the command `shoalmq status`. */
import type { Command } from 'commander';
import { call } from '../../../admin/api/io/client.js';
import { clean } from '../../../admin/control/finding.js';
import type { Status } from '../../../admin/ops/health/routes.js';
import { type NodeRequestOptions, nodeCommand, portOf, printReport } from '../node-requests.js';
import { findingsText } from '../tables/cluster.js';
import { alignedTable } from '../tables/table.js';

const CELL_MAX = 100;

export function addStatusCommand(program: Command): void {
  nodeCommand(program, 'status', 'show the health of all nodes; exit with 1 if anything is wrong')
    .option('--json', 'print JSON instead of a table')
    .action(async (options: NodeRequestOptions) => {
      const status = await call(portOf(options), 'GET /api/v1/status');
      printReport(options, status, statusText);
      if (status.health === 'red') process.exitCode = 1;
    });
}

function statusText({ health, self, nodes, findings }: Status): string {
  const ready = nodes.filter(({ state }) => state === 'ready').length;
  const rows = nodes.map(({ name, state, version = '-', reasons }) =>
    [name, state, version, reasons.join('; ')].map(clean),
  );
  return [
    `Health: ${health}. Nodes that are ready: ${ready} of ${nodes.length}.`,
    alignedTable([['NODE', 'STATE', 'VERSION', 'REMARKS'], ...rows], new Set(), CELL_MAX),
    findingsText(self.name, findings, self.address === ''),
  ].join('\n\n');
}
