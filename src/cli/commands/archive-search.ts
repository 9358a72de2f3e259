/** Defines the commands `shoalmq archive list` and `shoalmq archive export`. */
import { type Command, Option } from 'commander';
import { collectPages } from '../../archive/pages.js';
import { ORDERS, type Order } from '../../archive/slices.js';
import { ShoalError } from '../../base/errors.js';
import { dateOrAge } from '../arguments.js';
import { inTenantOf } from '../device-tenant.js';
import { printReport } from '../node-requests.js';
import { complain } from '../report.js';
import { archivedText, gapLines } from '../tables/archive.js';
import { LIMIT_DEFAULT, type PageOptions, type TenantRequests } from '../tenant-requests.js';
import { type ExportOptions, exportCommand, exportMessages } from './archive-export.js';

/** A table shows no more of a payload than this. */
const PREVIEW_BYTES = 1024;

interface SearchOptions extends PageOptions {
  readonly clientId?: string;
  readonly from?: number;
  readonly to?: number;
  readonly order: Order;
}

export function addArchiveSearches(archive: Command, requests: TenantRequests): void {
  const withConditions = (command: Command, order: Order) =>
    command
      .option('--client-id <id>', 'only the messages of this client')
      .option('--from <time>', 'only from this date or age on, such as 2027-01-03T22:00 or 12h', dateOrAge)
      .option('--to <time>', 'only before this date or age', dateOrAge)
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
      const toMs = Math.min(options.to ?? Infinity, Date.now());
      return exportMessages(requests, { ...queryOf(filter, options), toMs }, options);
    },
  );
}

function queryOf(filter: string | undefined, { clientId, from = 0, to, order }: SearchOptions) {
  if (from >= (to ?? Date.now()))
    throw new ShoalError(
      'SHOAL_ADMIN_REFUSED',
      `--from is not earlier than ${to === undefined ? 'now' : '--to'}`,
      {
        remedy: 'Give the earlier time first, as in --from 12h --to 6h.',
      },
    );
  return { filter, clientId, fromMs: from, toMs: to, order };
}

async function list(requests: TenantRequests, filter: string | undefined, options: SearchOptions) {
  const query = { ...queryOf(filter, options), payloadBytesMax: options.json ? undefined : PREVIEW_BYTES };
  const found = await collectPages(
    page => requests.request(options, 'GET /api/v1/archive/messages', { ...query, ...page }),
    { limit: options.limit ?? LIMIT_DEFAULT, cursor: options.cursor },
  );
  printReport(options, found, archivedText);
  for (const line of gapLines(found)) complain(line);
  if (found.cursor !== undefined && !options.json)
    complain(`there may be more: raise --limit, or continue with --cursor ${found.cursor}`);
}
