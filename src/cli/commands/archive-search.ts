/** Defines the commands `shoalmq archive list` and `shoalmq archive export`. */
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { open, rename, rm } from 'node:fs/promises';
import { type Command, Option } from 'commander';
import { EXPORT_FORMATS, type ExportFormat, formatterOf } from '../../archive/export.js';
import { localText, utcText } from '../../archive/io/dates.js';
import { collectPages, followPages, type SearchOutcome, shareRead } from '../../archive/pages.js';
import { ORDERS, type Order } from '../../archive/slices.js';
import { ShoalError } from '../../base/errors.js';
import { counted } from '../../clients/words.js';
import { clean } from '../../control/finding.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import { dateOrAge } from '../arguments.js';
import { printReport, tenantOf } from '../node-requests.js';
import { complain } from '../report.js';
import { PROGRESS_INTERVAL_MS } from '../state/progress.js';
import { archivedText, gapLines } from '../tables/archive.js';
import { LIMIT_DEFAULT, type PageOptions, type TenantRequests } from '../tenant-requests.js';

/** A table shows no more of a payload than this. */
const PREVIEW_BYTES = 1024;

interface SearchOptions extends PageOptions {
  readonly clientId?: string;
  readonly from?: number;
  readonly to?: number;
  readonly order: Order;
}

interface ExportOptions extends SearchOptions {
  readonly output?: string;
  readonly format?: ExportFormat;
}

type Write = (text: string) => Promise<unknown>;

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
  ).action((filter: string | undefined, options: SearchOptions) => list(requests, filter, options));
  withConditions(
    requests.command(archive, 'export [filter]', 'write past messages as CSV or NDJSON'),
    'oldest',
  )
    .option('-o, --output <file>', 'a new file; default: standard output')
    .addOption(
      new Option('--format <format>', 'default: csv for a file *.csv, otherwise ndjson').choices(
        EXPORT_FORMATS,
      ),
    )
    .action((filter: string | undefined, options: ExportOptions) =>
      exportMessages(requests, filter, options),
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

async function exportMessages(requests: TenantRequests, filter: string | undefined, options: ExportOptions) {
  const { output, format = /\.csv$/i.test(output ?? '') ? 'csv' : 'ndjson' } = options;
  // Without a fixed end, the export of a busy broker would never catch up.
  const query = { ...queryOf(filter, options), toMs: Math.min(options.to ?? Infinity, Date.now()) };
  const { header, lineOf } = formatterOf(format, (await tenantOf(options)) ?? DEFAULT_TENANT, utcText);
  let printedMs = performance.now();
  const showProgress = (soFar: SearchOutcome) => {
    if (soFar.reachedMs === undefined || performance.now() - printedMs < PROGRESS_INTERVAL_MS) return;
    printedMs = performance.now();
    const percent = Math.floor(100 * shareRead(soFar, query, query.order));
    complain(`${counted(soFar.messages, 'message')} so far, at ${localText(soFar.reachedMs)} (${percent} %)`);
  };
  const writeAll = (write: Write) => {
    let unwritten = header;
    return followPages(
      page => requests.request(options, 'GET /api/v1/archive/messages', { ...query, ...page }),
      {},
      async (items, soFar) => {
        await write(unwritten + items.map(lineOf).join(''));
        unwritten = '';
        showProgress(soFar);
      },
    );
  };
  const outcome = await (output === undefined ? writeAll(writeOutput) : intoFile(output, writeAll));
  for (const line of gapLines(outcome)) complain(line);
  const { messages, gaps, missing } = outcome;
  const caveat = gaps.length === 0 ? '' : '; more may have been published during the gaps';
  const summary = `exported ${counted(messages, 'message')} from before ${localText(query.toMs)}${caveat}`;
  if (output === undefined) complain(summary);
  else printReport(options, { messages, gaps, missing }, () => summary);
}

/** Waits for a slow reader. A terminal gets no control characters, because clients have chosen the text. */
async function writeOutput(text: string): Promise<void> {
  const { stdout } = process;
  if (!stdout.write(stdout.isTTY ? text.split(/\r?\n/).map(clean).join('\n') : text))
    await once(stdout, 'drain');
}

/** The file gets its name only when it is complete, so that nobody takes an interrupted export for a whole one. */
async function intoFile<Result>(path: string, fill: (write: Write) => Promise<Result>): Promise<Result> {
  if (existsSync(path))
    throw new ShoalError('SHOAL_ADMIN_REFUSED', `${path} exists already`, {
      remedy: 'Choose another name, or delete the file first.',
    });
  const partial = `${path}.${process.pid}.part`;
  const refuse = (cause: NodeJS.ErrnoException): never => {
    throw new ShoalError('SHOAL_ADMIN_REFUSED', `${path} cannot be written (${cause.code})`, {
      cause,
      remedy: 'Choose a writable folder with enough free space.',
    });
  };
  const file = await open(partial, 'wx', 0o600).catch(refuse);
  try {
    const result = await fill(text => file.writeFile(text).catch(refuse));
    await file.sync().catch(refuse);
    await rename(partial, path).catch(refuse);
    return result;
  } finally {
    await file.close();
    await rm(partial, { force: true });
  }
}
