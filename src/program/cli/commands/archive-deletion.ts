/** Defines `shoalmq archive delete`. */

import { setTimeout as sleep } from 'node:timers/promises';
import type { Command } from 'commander';
import { clean } from '../../../admin/control/finding.js';
import { localText } from '../../../common/base/io/date-text.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { awaitPending, countText } from '../../../integrations/archive/changes.js';
import { pastDateOf } from '../../../integrations/archive/ranges.js';
import { nodesText, pendingText } from '../../../integrations/archive/words.js';
import { confirmDeletion, DRY_RUN, printDryRun } from '../consent.js';
import { printReport, tenantOf } from '../node-requests.js';
import { complain } from '../report.js';
import { PROGRESS_INTERVAL_MS } from '../state/progress.js';
import { gapLines, type TenantReport } from '../tables/archive.js';
import type { TenantOptions, TenantRequests } from '../tenant-requests.js';
import { presentOf, timeIn, withQuotingAdvice } from './archive-range.js';

/** A change waits this long for all nodes to apply it, and a count reads files for as long. */
const ROUTE_WAIT_MS = 15_000;
const POLL_MS = 1000;

export function addArchiveDeletion(archive: Command, requests: TenantRequests): void {
  withQuotingAdvice(
    requests.command(archive, 'delete', "delete all of a tenant's archived messages before a time"),
  )
    .requiredOption('--before <time>', 'a date, an age such as 30d, or now')
    .option('-y, --yes', 'do not ask')
    .option(...DRY_RUN)
    .action((options: TenantOptions & { before: string }) => deleteBefore(requests, options.before, options));
}

async function deleteBefore(requests: TenantRequests, before: string, options: TenantOptions) {
  const time = await timeIn('--before', before);
  const beforeMs = Math.max(1, pastDateOf(time, (await presentOf(requests, options)).nowMs));
  const loss = await requests.request(options, 'GET /api/v1/archive/count', { beforeMs }, ROUTE_WAIT_MS);
  for (const line of gapLines(loss)) complain(`not counted: ${line}`);
  if (options.dryRun) return printDryRun(options, { archivedMessages: loss.messages });
  const subject = `the archived messages before ${localText(beforeMs)}`;
  const tenant = clean((await tenantOf(options)) ?? DEFAULT_TENANT);
  await confirmDeletion(`this deletes ${subject} (${countText(loss)} of tenant ${tenant})`, options);
  const stored = await requests.request(
    options,
    'DELETE /api/v1/archive/messages',
    { beforeMs },
    ROUTE_WAIT_MS,
  );
  const pending = await awaitNodes(requests, options, stored.pending);
  printReport(options, { pending }, () =>
    pending.length === 0
      ? `deleted ${subject} (${countText(loss)})`
      : clean(`the deletion of ${subject} is stored, but ${pendingText(pending)}`),
  );
}

export async function reportOf(requests: TenantRequests, options: TenantOptions): Promise<TenantReport> {
  const tenant = (await tenantOf(options)) ?? DEFAULT_TENANT;
  return (await requests.request(options, 'GET /api/v1/archive', { tenant })).items[0]!;
}

/** Waits for the nodes that are still applying a stored change, and returns those that cannot do so now. */
export async function awaitNodes(
  requests: TenantRequests,
  options: TenantOptions,
  pending: readonly string[],
): Promise<readonly string[]> {
  let printedMs = Number.NEGATIVE_INFINITY;
  const readNodes = async () => (await reportOf(requests, options)).nodes;
  return awaitPending(pending, readNodes, busy => {
    if (performance.now() - printedMs >= PROGRESS_INTERVAL_MS) {
      printedMs = performance.now();
      complain(clean(`waiting for ${nodesText(busy)}; the work goes on if you press Ctrl-C`));
    }
    return sleep(POLL_MS);
  });
}
