/** Defines the command `shoalmq clients timeline`. */
import type { Command } from 'commander';
import { clean } from '../../../admin/control/finding.js';
import { EVENTS_FILTER } from '../../../common/base/event-names.js';
import { localText, utcText } from '../../../common/base/io/date-text.js';
import { quote, silenceOf } from '../../../common/clients/words.js';
import {
  type Entry,
  readTimeline,
  type Timeline,
  type TimelineReader,
} from '../../../integrations/archive/timeline.js';
import { silencesOf } from '../../../integrations/archive/timeline-summary.js';
import {
  disconnectText,
  omissionsOf,
  outcomeText,
  SENT_LABELS,
  summaryOf,
} from '../../../integrations/archive/timeline-words.js';
import { gapLine } from '../../../integrations/archive/words.js';
import { wholeNumber } from '../arguments.js';
import { inTenantOf } from '../device-tenant.js';
import { printReport } from '../node-requests.js';
import { complain, refused } from '../report.js';
import { previewOf } from '../tables/clients.js';
import { alignedTable } from '../tables/table.js';
import { type TenantOptions, TenantRequests } from '../tenant-requests.js';
import { presentOf, rangeOf, type TimeOptions, withTimeOptions } from './archive-range.js';

const HELP = `
  $ shoalmq archive on --events 'devices/+/up/#'   # once for each tenant
  $ shoalmq clients timeline tracker-17 --from 12h
  $ shoalmq clients timeline tracker-17 --from 2027-01-03T18:00 --to 2027-01-04T08:00

Commands are the messages on the topics of events.deliveryTopics. Each has its present state, even in a past range.
docs/devices.md#timelines has the details.`;

const LIMIT_DEFAULT = 200;
const PREVIEW_BYTES = 256;
/** A page waits this long for a node that does not answer, and then looks for outcomes. */
const PAGE_WAIT_MS = 20_000;

type TimelineOptions = TenantOptions & TimeOptions & { readonly limit?: number };

export function addTimelineCommand(clients: Command): void {
  const requests = new TenantRequests(HELP, '"shoalmq clients timeline --help" has examples.');
  const summary = 'show when a device was connected, what it sent, and what became of its commands';
  withTimeOptions(requests.command(clients, 'timeline <id>', summary))
    .option(
      '--limit <number>',
      `how many events, and how many messages (default: ${LIMIT_DEFAULT})`,
      wholeNumber,
    )
    .action(async (id: string, options: TimelineOptions) =>
      printTimeline(requests, id, await inTenantOf(options, id)),
    );
}

async function printTimeline(requests: TenantRequests, clientId: string, options: TimelineOptions) {
  const { items } = await requests.request(options, 'GET /api/v1/archive', {});
  const tenant = options.tenant === undefined ? '' : ` --tenant ${quote(options.tenant)}`;
  const turnOn = `"shoalmq archive on --events${tenant}" begins the recording.`;
  if (items.every(({ filters, nodes }) => filters.length === 0 && nodes.every(({ files }) => files === 0)))
    throw refused(
      'the archive is off, so no device has a timeline',
      clean(`${turnOn} "shoalmq clients history" shows the last connections without it.`),
    );
  const range = await rangeOf(requests, options);
  const { filters = [] } = (await presentOf(requests, options)).report ?? {};
  const payloadBytesMax = options.json ? undefined : PREVIEW_BYTES;
  const reader: TimelineReader = {
    events: page =>
      requests.request(
        options,
        'GET /api/v1/archive/timeline',
        { clientId, ...range, ...page },
        PAGE_WAIT_MS,
      ),
    messages: part => page =>
      requests.request(options, 'GET /api/v1/archive/messages', {
        filter: '#',
        clientId,
        payloadBytesMax,
        ...part,
        ...page,
      }),
  };
  let timeline!: Timeline;
  for await (timeline of readTimeline(reader, range, Math.max(1, options.limit ?? LIMIT_DEFAULT)));
  printReport(options, timeline, timelineText);
  const others = filters.filter(filter => filter !== EVENTS_FILTER);
  const notes = others.length === filters.length ? [`Events are not recorded now. ${turnOn}`] : [];
  for (const note of [...notes, ...omissionsOf(timeline, others)]) complain(clean(`note: ${note}`));
  if (timeline.missing.length > 0)
    complain(clean(`this is incomplete, because ${silenceOf(timeline.missing)}`));
  if (timeline.fromMs > range.fromMs)
    complain(`there may be more: raise --limit, or continue with --to ${utcText(timeline.fromMs + 1)}`);
}

function timelineText(timeline: Timeline): string {
  const rows = timeline.entries.map(entry => [
    entry.atMs === 0 ? '-' : localText(entry.atMs),
    ...cellsOf(entry),
  ]);
  const table = alignedTable([['TIME', 'EVENT', 'DETAILS'], ...rows], new Set(), Number.POSITIVE_INFINITY);
  const summary = summaryOf(timeline, silencesOf(timeline));
  return [...(rows.length === 0 ? [] : [table]), summary.map(clean).join('\n')].join('\n\n').trimEnd();
}

function cellsOf(entry: Entry): [event: string, details: string] {
  switch (entry.kind) {
    case 'connected':
      return ['connected', `from ${entry.address} to node ${entry.node}`];
    case 'disconnected':
      return ['disconnected', disconnectText(entry)];
    case 'command':
      return ['command', `${entry.topic}  ${entry.state} ${outcomeText(entry)}`];
    case 'gap':
      return ['unknown', `gap ${gapLine(entry, localText)}`];
    default:
      return [SENT_LABELS[entry.kind], `${entry.topic}  ${previewOf(entry)}`];
  }
}
