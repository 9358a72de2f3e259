/** Defines the commands `shoalmq archive …`, except for those that read or delete messages. */
import { type Command, InvalidArgumentError } from 'commander';
import type { InputOf } from '../../../admin/api/calls.js';
import { type AdminPort, call } from '../../../admin/api/io/client.js';
import { clean } from '../../../admin/control/finding.js';
import { KEEP_DAYS_MAX, SIZE_BYTES } from '../../../broker/config/archive-limits.js';
import { ShoalError } from '../../../common/base/errors.js';
import { EVENTS_FILTER } from '../../../common/base/event-names.js';
import { amountText, bytesText } from '../../../common/base/units.js';
import { quote, silenceOf } from '../../../common/clients/words.js';
import { doubtAbout, leftText, NOT_REPLICATED, pendingText } from '../../../integrations/archive/words.js';
import { byteCount } from '../arguments.js';
import { changeSetting, DRY_RUN } from '../consent.js';
import { printReport, warn, warnOfNewTenant } from '../node-requests.js';
import { complain, refused } from '../report.js';
import { archiveText, settingsText, type TenantReport } from '../tables/archive.js';
import { type TenantOptions, TenantRequests } from '../tenant-requests.js';
import { addArchiveDeletion, awaitNodes, reportOf } from './archive-deletion.js';
import { addArchiveSearches } from './archive-search.js';

const HELP = `
Each node records the messages that its own clients publish, and a search reads all nodes. The files are not replicated, and
backups do not contain them. For messages that must survive the loss of a node, use a sink (docs/sinks.md).

  $ shoalmq archive on 'plant/#' --days 14 --size 5GiB   # quote a filter, because # begins a comment in a shell
  $ shoalmq archive on --events                          # for "shoalmq clients timeline"
  $ shoalmq archive                                      # the settings, and the size on each node
  $ shoalmq archive list --client-id boiler-7 --from 12h
  $ shoalmq archive list 'plant/+/alarm' --from 2027-01-03T22:00 --to 2027-01-04T06:00 --order oldest
  $ shoalmq archive export 'plant/#' --from 7d --output week.csv
  $ shoalmq archive export --client-id boiler-7 | jq .payload
  $ shoalmq archive delete --before 30d
  $ shoalmq archive off                                  # the files stay until they expire

A time is a date, or an age such as 30min, 12h or 7d by the node's clock. A date is local, unless it ends with Z or an offset.
Standard error names the gaps, which are the times for which messages may be missing. docs/archive.md has the details.`;

type EventsOption = { readonly events?: true };
type SettingsOptions = TenantOptions & EventsOption & { readonly days?: number; readonly size?: number };

export function addArchiveCommands(program: Command): void {
  const requests = new TenantRequests(HELP, '"shoalmq archive --help" has examples.');
  const archive = requests.group(
    program,
    'archive',
    'record messages, and find or export what was published in the past',
  );
  requests
    .command(archive, 'status', 'show what is recorded, and the size on each node', { isDefault: true })
    .action(async (options: TenantOptions) => {
      const report = await requests.request(options, 'GET /api/v1/archive', {});
      printReport(options, report, archiveText);
      if (report.missing.length > 0)
        complain(clean(`this is incomplete, because ${silenceOf(report.missing)}`));
      if (report.left?.length > 0) complain(clean(leftText(report.left)));
    });
  requests
    .command(archive, 'on [filters...]', 'add topic filters to the recording, or change its limits')
    .option(
      '--events',
      `also record connections and the outcomes of commands, as the filter ${EVENTS_FILTER}`,
    )
    .option('--days <days>', 'delete messages after this many days', days)
    .option('--size <bytes>', 'delete the oldest files beyond this size on each node, such as 5GiB', size)
    .option('-y, --yes', 'do not ask before a lower limit deletes messages, and take each filter as it is')
    .option(...DRY_RUN)
    .action((filters: string[], options: SettingsOptions) =>
      turnOn(requests, withEvents(filters, options), options),
    );
  requests
    .command(archive, 'off [filters...]', 'stop recording these filters, or all; the files stay')
    .option('--events', 'stop recording connections and the outcomes of commands')
    .action((filters: string[], options: TenantOptions & EventsOption) =>
      turnOff(requests, withEvents(filters, options), options),
    );
  addArchiveSearches(archive, requests);
  addArchiveDeletion(archive, requests);
}

function withEvents(filters: string[], { events }: EventsOption): string[] {
  return events ? [...filters, EVENTS_FILTER] : filters;
}

function days(words: string): number {
  const count = /^\d+d?$/.test(words) ? Number.parseInt(words, 10) : 0;
  if (count >= 1 && count <= KEEP_DAYS_MAX) return count;
  throw new InvalidArgumentError(`It takes a whole number of days from 1 to ${KEEP_DAYS_MAX}.`);
}

function size(words: string): number {
  const bytes = byteCount(words);
  if (bytes >= SIZE_BYTES.min && bytes <= SIZE_BYTES.max) return bytes;
  const [min, max] = [SIZE_BYTES.min, SIZE_BYTES.max].map(one => amountText(one, 'bytes'));
  throw new InvalidArgumentError(`It takes a size from ${min} to ${max}, with its unit, such as 500MiB.`);
}

async function turnOn(requests: TenantRequests, added: string[], options: SettingsOptions): Promise<void> {
  await warnOfNewTenant(options);
  const present = await reportOf(requests, options);
  const [doubt] = added.flatMap(filter =>
    present.filters.includes(filter) ? [] : (doubtAbout(filter) ?? []),
  );
  if (doubt !== undefined && !options.yes)
    throw refused(
      clean(doubt),
      `Write each filter as an argument of its own, such as 'plant/#'. If your topics do have this name, add --yes.`,
    );
  const filters = [...new Set([...present.filters, ...added])];
  if (filters.length === 0)
    throw refused(
      'no topic filter is given',
      `Name the topics to record, as in "shoalmq archive on 'plant/#'".`,
    );
  await change(requests, options, present, { filters, keepDays: options.days, bytesMax: options.size });
  warn(`${NOT_REPLICATED} docs/sinks.md describes sinks.`);
}

async function turnOff(requests: TenantRequests, removed: string[], options: TenantOptions): Promise<void> {
  const report = await reportOf(requests, options);
  const unknown = removed.find(filter => !report.filters.includes(filter));
  if (unknown !== undefined)
    throw refused(
      clean(`${quote(unknown)} is not one of the recorded filters`),
      '"shoalmq archive" lists them. Nothing was changed.',
    );
  if (report.source === undefined) return printReport(options, { ...report, pending: [] }, settingsText);
  const filters = removed.length === 0 ? [] : report.filters.filter(filter => !removed.includes(filter));
  await change(requests, options, report, { filters });
}

async function change(
  requests: TenantRequests,
  options: TenantOptions,
  { version: ifMatch }: TenantReport,
  body: InputOf<'PUT /api/v1/archive'>['body'],
): Promise<void> {
  const stored = await changeSetting(options, 'PUT /api/v1/archive', {
    tenant: options.tenant,
    body,
    ifMatch,
  });
  if (stored === undefined) return;
  const report = { ...stored, pending: await awaitNodes(requests, options, stored.pending) };
  printReport(options, report, settingsText);
  if (report.pending.length > 0) warn(`The change is stored, but ${pendingText(report.pending)}.`);
  for (const { node, problem } of report.nodes)
    if (problem !== undefined) warn(`The archive of node ${node} lacks messages: ${problem}.`);
}

/** Warns if a node that leaves for good has files. A failed request does not keep it from leaving. */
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
