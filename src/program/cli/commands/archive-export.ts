/** Writes the file of `shoalmq archive export`. */

import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { open, rename, rm } from 'node:fs/promises';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { type Command, Option } from 'commander';
import { callWithBytes } from '../../../admin/api/io/client.js';
import { clean } from '../../../admin/control/finding.js';
import { ShoalError } from '../../../common/base/errors.js';
import { localText } from '../../../common/base/io/date-text.js';
import { counted } from '../../../common/clients/words.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import type { Selection } from '../../../integrations/archive/archive.js';
import { EXPORT_FORMATS, type ExportFormat } from '../../../integrations/archive/export.js';
import {
  followPages,
  type PageReader,
  type SearchOutcome,
  shareRead,
} from '../../../integrations/archive/pages.js';
import { RecordView } from '../../../integrations/archive/record.js';
import { type Order, startsIn } from '../../../integrations/archive/slices.js';
import { isLoss } from '../../../integrations/archive/words.js';
import { portOf, printReport, tenantOf } from '../node-requests.js';
import { complain, refused } from '../report.js';
import { PROGRESS_INTERVAL_MS } from '../state/progress.js';
import { gapLines } from '../tables/archive.js';
import type { TenantOptions, TenantRequests } from '../tenant-requests.js';
import { pageWriterOf, type Write } from '../user-files/archive-formats.js';

export interface ExportOptions extends TenantOptions {
  readonly output?: string;
  readonly format?: ExportFormat;
}

type ExportQuery = Omit<Selection, 'tenant'> & { readonly order: Order };

/** The node limits a page by its size. */
const PAGE_MESSAGES = 10_000;
const FOREIGN_ENDING = /\.(xlsx?|ods|tsv|gz|zip|zst|bz2|xz)$/i;

export function exportCommand(archive: Command, requests: TenantRequests): Command {
  return requests
    .command(archive, 'export [filter]', 'write past messages as CSV, NDJSON or Parquet')
    .option('-o, --output <file>', 'a new file; default: standard output')
    .addOption(
      new Option(
        '--format <format>',
        'default: csv for *.csv, parquet for *.parquet, otherwise ndjson',
      ).choices(EXPORT_FORMATS),
    );
}

/** `query` has a fixed end, without which the export of a busy broker would never catch up. */
export async function exportMessages(
  requests: TenantRequests,
  query: ExportQuery,
  options: ExportOptions,
): Promise<void> {
  const { output } = options;
  const format = formatOf(options);
  const tenant = (await tenantOf(options)) ?? DEFAULT_TENANT;
  let printedMs = performance.now();
  const showProgress = (soFar: SearchOutcome) => {
    if (soFar.reachedMs === undefined || performance.now() - printedMs < PROGRESS_INTERVAL_MS) return;
    printedMs = performance.now();
    const percent = Math.floor(100 * shareRead(soFar, query, query.order));
    complain(`${counted(soFar.messages, 'message')} so far, at ${localText(soFar.reachedMs)} (${percent} %)`);
  };
  const writeAll = async (write: Write) => {
    const writer = await pageWriterOf(format, tenant, write);
    const result = await followPages(readerOf(requests, query, options), {}, async ({ entries }, soFar) => {
      await writer.add(entries);
      showProgress(soFar);
    });
    await writer.end();
    return result;
  };
  const outcome = await (output === undefined ? writeAll(writeOutput) : intoFile(output, writeAll));
  for (const line of gapLines(outcome)) complain(line);
  const { messages, gaps, missing } = outcome;
  const caveat = gaps.some(isLoss) ? '; more may have been published during the gaps' : '';
  const summary = `exported ${counted(messages, 'message')} from before ${localText(query.toMs)}${caveat}`;
  if (output === undefined) complain(summary);
  else printReport(options, { messages, gaps, missing }, () => summary);
}

function formatOf({ output, format }: ExportOptions): ExportFormat {
  const refuse = (message: string, remedy: string): never => {
    throw refused(message, remedy);
  };
  if (output === undefined) {
    if (format === 'parquet' && process.stdout.isTTY)
      refuse('a terminal cannot show Parquet', 'Name a file, as in --output week.parquet.');
    return format ?? 'ndjson';
  }
  const named = EXPORT_FORMATS.find(one => output.toLowerCase().endsWith(`.${one}`));
  if (FOREIGN_ENDING.test(output) || (named === 'parquet' && (format ?? named) !== named))
    refuse(
      `the file would not be what its name ${output} says`,
      'End the name with .csv, .ndjson or .parquet, and leave out --format.',
    );
  return format ?? named ?? 'ndjson';
}

/**
 * Lets the node read the next page while a file is written. Standard output gets no such lead, because a slow reader can
 * block the process until that request has timed out.
 */
function readerOf(
  requests: TenantRequests,
  query: ExportQuery,
  options: ExportOptions,
): PageReader<{ readonly length: number; readonly entries: Buffer }> {
  const port = portOf(options);
  const input = { ...query, tenant: options.tenant, limit: PAGE_MESSAGES };
  const request = (cursor: string | undefined) =>
    callWithBytes(port, 'GET /api/v1/archive/export', { ...input, cursor }).catch(requests.addRemedy);
  let next: ReturnType<typeof request> | undefined;
  return async ({ cursor }) => {
    const [page, entries] = await (next ?? request(cursor));
    if (options.output !== undefined && page.cursor !== undefined) {
      next = request(page.cursor);
      // The next call reports a failure.
      next.catch(() => undefined);
      await nextTurn();
    }
    return { ...page, items: { entries, length: startsIn(new RecordView(entries)).length } };
  };
}

/** Waits for a slow reader. A terminal gets no control characters, because clients have chosen the text. */
async function writeOutput(content: Buffer): Promise<void> {
  const { stdout } = process;
  const shown = stdout.isTTY ? String(content).split(/\r?\n/).map(clean).join('\n') : Buffer.from(content);
  if (!stdout.write(shown)) await once(stdout, 'drain');
}

/** The file gets its name only when it is complete, so that nobody takes an interrupted export for a whole one. */
async function intoFile<Result>(path: string, fill: (write: Write) => Promise<Result>): Promise<Result> {
  if (existsSync(path))
    throw refused(`${path} exists already`, 'Choose another name, or delete the file first.');
  const partial = `${path}.${process.pid}.part`;
  const refuse = (cause: NodeJS.ErrnoException): never => {
    throw new ShoalError('SHOAL_ADMIN_REFUSED', `${path} cannot be written (${cause.code})`, {
      cause,
      remedy: 'Choose a writable folder with enough free space.',
    });
  };
  const file = await open(partial, 'wx', 0o600).catch(refuse);
  try {
    const result = await fill(content => file.writeFile(content).catch(refuse));
    await file.sync().catch(refuse);
    await rename(partial, path).catch(refuse);
    return result;
  } finally {
    await file.close();
    await rm(partial, { force: true });
  }
}
