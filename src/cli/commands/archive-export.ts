/** Writes the file of `shoalmq archive export`. */
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { open, rename, rm } from 'node:fs/promises';
import { type Command, Option } from 'commander';
import type { Selection } from '../../archive/archive.js';
import { EXPORT_FORMATS, type ExportFormat, formatterOf } from '../../archive/export.js';
import { localText, utcText } from '../../archive/io/dates.js';
import { followPages, type SearchOutcome, shareRead } from '../../archive/pages.js';
import type { Order } from '../../archive/slices.js';
import { isLoss } from '../../archive/words.js';
import { ShoalError } from '../../base/errors.js';
import { counted } from '../../clients/words.js';
import { clean } from '../../control/finding.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import { printReport, tenantOf } from '../node-requests.js';
import { complain } from '../report.js';
import { PROGRESS_INTERVAL_MS } from '../state/progress.js';
import { gapLines } from '../tables/archive.js';
import type { TenantOptions, TenantRequests } from '../tenant-requests.js';

export interface ExportOptions extends TenantOptions {
  readonly output?: string;
  readonly format?: ExportFormat;
}

type ExportQuery = Omit<Selection, 'tenant'> & { readonly order: Order };
type Write = (text: string) => Promise<unknown>;

export function exportCommand(archive: Command, requests: TenantRequests): Command {
  return requests
    .command(archive, 'export [filter]', 'write past messages as CSV or NDJSON')
    .option('-o, --output <file>', 'a new file; default: standard output')
    .addOption(
      new Option('--format <format>', 'default: csv for a file *.csv, otherwise ndjson').choices(
        EXPORT_FORMATS,
      ),
    );
}

/** `query` has a fixed end, without which the export of a busy broker would never catch up. */
export async function exportMessages(
  requests: TenantRequests,
  query: ExportQuery,
  options: ExportOptions,
): Promise<void> {
  const { output, format = /\.csv$/i.test(output ?? '') ? 'csv' : 'ndjson' } = options;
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
  const caveat = gaps.some(isLoss) ? '; more may have been published during the gaps' : '';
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
