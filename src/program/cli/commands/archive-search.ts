/** Defines the commands `shoalmq archive list` and `shoalmq archive export`. */
import { type Command, Option } from 'commander';
import { utcText } from '../../../common/base/io/date-text.js';
import { collectPages } from '../../../integrations/archive/pages.js';
import { ORDERS, type Order } from '../../../integrations/archive/slices.js';
import { inTenantOf } from '../device-tenant.js';
import { printReport } from '../node-requests.js';
import { complain } from '../report.js';
import { archivedText, gapLines } from '../tables/archive.js';
import { LIMIT_DEFAULT, type PageOptions, type TenantRequests } from '../tenant-requests.js';
import { type ExportOptions, exportCommand, exportMessages } from './archive-export.js';
import { rangeOf, type TimeOptions, withTimeOptions } from './archive-range.js';

/** A table shows no more of a payload than this. */
const PREVIEW_BYTES = 1024;

interface SearchOptions extends PageOptions, TimeOptions {
  readonly clientId?: string;
  readonly order: Order;
}

export function addArchiveSearches(archive: Command, requests: TenantRequests): void {
  const withConditions = (command: Command, order: Order) =>
    withTimeOptions(command)
      .option('--client-id <id>', 'only the messages of this client')
      .addOption(new Option('--order <order>', 'which messages come first').choices(ORDERS).default(order));
  withConditions(
    requests.listCommand(archive, 'list [filter]', 'list past messages, or those that match a filter'),
    'newest',
  ).action(async (filter: string | undefined, options: SearchOptions) =>
    list(requests, filter, await inTenantOf(options, options.clientId)),
  );
  withConditions(exportCommand(archive, requests), 'oldest').action(
    async (filter: string | undefined, given: SearchOptions & ExportOptions) => {
      const options = await inTenantOf(given, given.clientId);
      return exportMessages(requests, await queryOf(requests, filter, options), options);
    },
  );
}

async function queryOf(requests: TenantRequests, filter: string | undefined, options: SearchOptions) {
  const { clientId, order } = options;
  return { filter, clientId, order, ...(await rangeOf(requests, options)) };
}

async function list(requests: TenantRequests, filter: string | undefined, options: SearchOptions) {
  const query = await queryOf(requests, filter, options);
  const { fromMs, toMs } = query;
  const payloadBytesMax = options.json ? undefined : PREVIEW_BYTES;
  const found = await collectPages(
    page => requests.request(options, 'GET /api/v1/archive/messages', { ...query, ...page, payloadBytesMax }),
    { limit: options.limit ?? LIMIT_DEFAULT, cursor: options.cursor },
  );
  printReport(options, { ...found, fromMs, toMs }, archivedText);
  for (const line of gapLines(found)) complain(line);
  if (found.cursor === undefined || options.json) return;
  // An age would mean another date when the list is continued.
  const range = `${fromMs === 0 ? '' : `--from ${utcText(fromMs)} `}--to ${utcText(toMs)}`;
  complain(`there may be more: raise --limit, or continue with --cursor ${found.cursor} ${range}`);
}
