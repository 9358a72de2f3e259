/** Defines the commands `shoalmq archive …`, except for those that read messages. */
import type { Command } from 'commander';
import type { InputOf } from '../../api/calls.js';
import { type AdminPort, call } from '../../api/io/client.js';
import { localText } from '../../archive/io/dates.js';
import { absentNodes, COUNTED_MESSAGES_MAX, followPages, type PageReader } from '../../archive/pages.js';
import { NOT_REPLICATED, nodesText, pendingText } from '../../archive/words.js';
import { ShoalError } from '../../base/errors.js';
import { bytesText } from '../../base/units.js';
import { counted, quote, silenceOf } from '../../clients/words.js';
import { clean } from '../../control/finding.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import { byteCount, dateOrAge, wholeNumber } from '../arguments.js';
import { DRY_RUN, printDryRun } from '../dry-run.js';
import { agrees, printReport, tenantOf, warn, warnOfNewTenant } from '../node-requests.js';
import { complain } from '../report.js';
import { archiveText, settingsText, type TenantReport } from '../tables/archive.js';
import { type TenantOptions, TenantRequests } from '../tenant-requests.js';
import { addArchiveSearches } from './archive-search.js';

const HELP = `
Each node records the messages that its own clients publish, and a search reads all nodes. The files are not replicated, and
backups do not contain them. For messages that must survive the loss of a node, use a sink (docs/sinks.md).

  $ shoalmq archive on 'plant/#' --days 14 --size 5GiB   # quote a filter, because # begins a comment in a shell
  $ shoalmq archive                                      # the settings, and the size on each node
  $ shoalmq archive list --client-id boiler-7 --from 12h
  $ shoalmq archive list 'plant/+/alarm' --from 2027-01-03T22:00 --to 2027-01-04T06:00 --order oldest
  $ shoalmq archive export 'plant/#' --from 7d --output week.csv
  $ shoalmq archive export --client-id boiler-7 | jq .payload
  $ shoalmq archive delete --before 30d
  $ shoalmq archive off                                  # the files stay until they expire

A time is an age such as 30min, 12h or 7d, or a date. Dates are local, unless they end with Z or an offset such as +02:00.
Standard error names the gaps, which are the times for which messages may be missing. docs/archive.md has the details.`;

/** A change waits this long for all nodes to apply it. */
const APPLY_MS = 10_000;

type SettingsOptions = TenantOptions & { readonly days?: number; readonly size?: number };
type DeleteOptions = TenantOptions & { readonly before: number; readonly yes?: true; readonly dryRun?: true };

export function addArchiveCommands(program: Command): void {
  const requests = new TenantRequests(HELP, '"shoalmq archive --help" has examples.');
  const archive = program
    .command('archive')
    .description('record messages, and find or export what was published in the past')
    .addHelpText('after', HELP);
  requests
    .command(archive, 'status', 'show what is recorded, and the size on each node', { isDefault: true })
    .action(async (options: TenantOptions) => {
      const report = await requests.request(options, 'GET /api/v1/archive', {});
      printReport(options, report, archiveText);
      if (report.missing.length > 0)
        complain(clean(`this is incomplete, because ${silenceOf(report.missing)}`));
    });
  requests
    .command(archive, 'on [filters...]', 'add topic filters to the recording, or change its limits')
    .option('--days <days>', 'delete messages after this many days', wholeNumber)
    .option(
      '--size <bytes>',
      'delete the oldest files beyond this size on each node, such as 5GiB',
      byteCount,
    )
    .action((filters: string[], options: SettingsOptions) => turnOn(requests, filters, options));
  requests
    .command(archive, 'off [filters...]', 'stop recording these filters, or all; the files stay')
    .action((filters: string[], options: TenantOptions) => turnOff(requests, filters, options));
  addArchiveSearches(archive, requests);
  requests
    .command(archive, 'delete', "delete all of a tenant's archived messages before a time")
    .requiredOption('--before <time>', 'a date, an age such as 30d, or now', dateOrAge)
    .option('-y, --yes', 'do not ask')
    .option(...DRY_RUN)
    .action((options: DeleteOptions) => deleteBefore(requests, options));
}

async function reportOf(requests: TenantRequests, options: TenantOptions): Promise<TenantReport> {
  const tenant = (await tenantOf(options)) ?? DEFAULT_TENANT;
  return (await requests.request(options, 'GET /api/v1/archive', { tenant })).items[0]!;
}

async function turnOn(requests: TenantRequests, added: string[], options: SettingsOptions): Promise<void> {
  await warnOfNewTenant(options);
  const filters = [...new Set([...(await reportOf(requests, options)).filters, ...added])];
  if (filters.length === 0)
    throw new ShoalError('SHOAL_ADMIN_REFUSED', 'no topic filter is given', {
      remedy: `Name the topics to record, as in "shoalmq archive on 'plant/#'".`,
    });
  await change(requests, options, { filters, keepDays: options.days, bytesMax: options.size });
  warn(`${NOT_REPLICATED} docs/sinks.md describes sinks.`);
}

async function turnOff(requests: TenantRequests, removed: string[], options: TenantOptions): Promise<void> {
  const report = await reportOf(requests, options);
  const unknown = removed.find(filter => !report.filters.includes(filter));
  if (unknown !== undefined)
    throw new ShoalError(
      'SHOAL_ADMIN_REFUSED',
      clean(`${quote(unknown)} is not one of the recorded filters`),
      {
        remedy: '"shoalmq archive" lists them. Nothing was changed.',
      },
    );
  if (report.source === undefined) return printReport(options, { ...report, pending: [] }, settingsText);
  const filters = removed.length === 0 ? [] : report.filters.filter(filter => !removed.includes(filter));
  await change(requests, options, { filters });
}

async function change(
  requests: TenantRequests,
  options: TenantOptions,
  body: InputOf<'PUT /api/v1/archive'>['body'],
): Promise<void> {
  const report = await requests.request(options, 'PUT /api/v1/archive', { body }, APPLY_MS);
  printReport(options, report, settingsText);
  if (report.pending.length > 0) warn(`The change is stored, but ${pendingText(report.pending)}.`);
  for (const { node, problem } of report.nodes)
    if (problem !== undefined) warn(`The archive of node ${node} lacks messages: ${problem}.`);
}

async function deleteBefore(requests: TenantRequests, options: DeleteOptions): Promise<void> {
  const beforeMs = Math.max(1, options.before);
  const read: PageReader = page =>
    requests.request(options, 'GET /api/v1/archive/messages', {
      ...page,
      toMs: beforeMs,
      payloadBytesMax: 0,
    });
  if (options.dryRun) {
    const outcome = await followPages(read, {});
    printDryRun(options, { archivedMessages: outcome.messages });
    const absent = absentNodes(outcome);
    if (absent.length > 0) warn(`The count lacks the messages of ${nodesText(absent)}.`);
    return;
  }
  const subject = `the archived messages before ${localText(beforeMs)}`;
  if (!options.yes) await confirmDeletion(subject, read, options);
  const { pending } = await requests.request(
    options,
    'DELETE /api/v1/archive/messages',
    { beforeMs },
    APPLY_MS,
  );
  printReport(options, { pending }, () =>
    pending.length === 0
      ? `deleted ${subject}`
      : clean(`the deletion of ${subject} is stored, but ${pendingText(pending)}`),
  );
}

async function confirmDeletion(subject: string, read: PageReader, options: TenantOptions): Promise<void> {
  if (process.stdin.isTTY) {
    const outcome = await followPages(read, { limit: COUNTED_MESSAGES_MAX });
    const isAll = outcome.cursor === undefined && absentNodes(outcome).length === 0;
    const count = `${isAll ? '' : 'at least '}${counted(outcome.messages, 'message')}`;
    const tenant = clean((await tenantOf(options)) ?? DEFAULT_TENANT);
    if (await agrees(`Delete ${subject} (${count} of tenant ${tenant})? [y/N] `)) return;
  }
  throw new ShoalError('SHOAL_ADMIN_REFUSED', 'nothing was deleted', {
    remedy: `To delete ${subject}, add --yes.`,
  });
}

/** Warns if a node that leaves for good has files. A node of an earlier release refuses the request, and has none. */
export async function warnOfLeavingArchive(port: AdminPort, node: string): Promise<void> {
  const report = await call(port, 'GET /api/v1/archive').catch(error => {
    if (!(error instanceof ShoalError)) throw error;
  });
  const folders = (report?.items ?? []).flatMap(({ nodes }) => nodes.filter(one => one.node === node));
  if (!folders.some(({ files }) => files > 0)) return;
  const size = bytesText(folders.reduce((sum, { bytes }) => sum + bytes, 0));
  warn(
    `The archive of node ${node} (${size}) leaves with it, because no other node has a copy. To keep its messages, run "shoalmq archive export" before you stop the node, or copy its files afterwards (docs/archive.md).`,
  );
}
