import type { Command } from 'commander';
import { countAll } from '../../../admin/api/calls.js';
import { clean, list } from '../../../admin/control/finding.js';
import type { LetterView } from '../../../admin/ops/dead-letters/commands.js';
import type { LettersReport } from '../../../admin/ops/dead-letters/report.js';
import { duration } from '../../../common/base/duration.js';
import type { Page } from '../../../common/clients/clients.js';
import { counted } from '../../../common/clients/words.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { wholeNumber } from '../arguments.js';
import { confirmDeletion, DRY_RUN, printDryRun } from '../consent.js';
import { withCount } from '../counting.js';
import { complain } from '../report.js';
import { previewOf } from '../tables/clients.js';
import { alignedTable, type Columns, tableOf } from '../tables/table.js';
import { type PageOptions, printResult, type TenantOptions, TenantRequests } from '../tenant-requests.js';
import { printPayload } from './messages.js';

/** Defines the commands `shoalmq dead-letters …`. */

const HELP = `
  $ shoalmq dead-letters
  $ shoalmq dead-letters list hook
  $ shoalmq dead-letters get hook 17
  $ shoalmq dead-letters resend hook
  $ shoalmq dead-letters delete queue/crew 17

A source is the name of a bridge or a sink, or queue/ and the name of a queue.`;
const CELL_MAX = 300;
const NONE = 'There are no dead letters.';
const ONE = ['[number]', 'one dead letter; default: all', wholeNumber] as const;

type Options = TenantOptions & { readonly to?: string };

export function addDeadLetterCommands(program: Command): void {
  const requests = new TenantRequests(
    HELP,
    '"shoalmq dead-letters" lists the sources that have dead letters.',
  );
  const letters = requests.group(
    program,
    'dead-letters',
    'list, resend or delete the messages that bridges, sinks and queues have given up',
  );
  requests
    .command(letters, 'count', 'count the dead letters of each source', { isDefault: true })
    .action(async (options: Options) =>
      printResult(options, await requests.request(options, 'GET /api/v1/dead-letters', {}), sourcesText),
    );
  requests
    .listCommand(letters, 'list <source>', 'list dead letters with their reasons, oldest first')
    .action(async (source: string, options: PageOptions) => {
      const page = await requests.list(options, 'GET /api/v1/dead-letters/messages', { source });
      const none = page.items.length === 0 ? await noneText(requests, source, options) : '';
      printResult(options, page, () => none || lettersText(page));
    });
  requests
    .command(letters, 'get <source>', 'print the payload of a dead letter')
    .argument('<number>', 'its number in the list', wholeNumber)
    .action(async (source: string, number: number, options: Options) =>
      printPayload(
        options,
        await requests.request(options, 'GET /api/v1/dead-letters/message', { source, number }),
      ),
    );
  addChanges(letters, requests);
}

function addChanges(letters: Command, requests: TenantRequests): void {
  requests
    .command(letters, 'resend <source>', 'send dead letters again to their bridge, sink or queue')
    .argument(...ONE)
    .option('--to <source>', 'send them to another bridge, sink or queue')
    .action(async (source: string, number: number | undefined, options: Options) => {
      const count = await inSteps('sent', requests, source, options, cursor =>
        requests.request(options, 'POST /api/v1/dead-letters/resend', {
          body: { source, number, to: options.to, cursor },
        }),
      );
      printResult(options, { count }, () => `sent ${counted(count, 'dead letter')} again`);
    });
  requests
    .command(letters, 'delete <source>', 'delete dead letters')
    .argument(...ONE)
    .option('-y, --yes', 'do not ask before deleting all')
    .option(...DRY_RUN)
    .action(async (source: string, number: number | undefined, options: Options) => {
      const { deadLetters, selection } = await countLetters(requests, source, number, options);
      if (options.dryRun) return printDryRun(options, { deadLetters });
      if (number === undefined)
        await confirmDeletion(
          `this deletes all dead letters of ${clean(source)} (${deadLetters} now)`,
          options,
        );
      const count = await inSteps('deleted', requests, source, options, (cursor = selection) =>
        requests.request(options, 'DELETE /api/v1/dead-letters/messages', { source, number, cursor }),
      );
      printResult(options, { count }, () => `deleted ${counted(count, 'dead letter')}`);
    });
}

/** Names the sources that have dead letters, because `source` may be misspelt or lack `queue/`. */
async function noneText(requests: TenantRequests, source: string, options: Options): Promise<string> {
  const { items } = await requests.request(options, 'GET /api/v1/dead-letters', {});
  const others = items
    .map(one =>
      one.tenant === (options.tenant ?? DEFAULT_TENANT)
        ? one.source
        : `${one.source} (--tenant ${one.tenant})`,
    )
    .filter(name => name !== source);
  if (others.length === 0) return NONE;
  return `There are no dead letters under the name ${clean(source)}, but under ${list(others)}.`;
}

async function inSteps(
  verb: string,
  requests: TenantRequests,
  source: string,
  options: Options,
  step: Parameters<typeof countAll>[0],
): Promise<number> {
  const count = await withCount(verb, 'dead letter', onCount => countAll(step, onCount));
  const hint = count === 0 ? await noneText(requests, source, options) : NONE;
  if (hint !== NONE) complain(hint);
  return count;
}

async function countLetters(
  requests: TenantRequests,
  source: string,
  number: number | undefined,
  options: Options,
): Promise<{ readonly deadLetters: number; readonly selection?: string | undefined }> {
  if (number !== undefined) {
    if (options.dryRun)
      await requests.request(options, 'GET /api/v1/dead-letters/message', { source, number });
    return { deadLetters: 1 };
  }
  const { items, selection } = await requests.request(options, 'GET /api/v1/dead-letters', { source });
  return { deadLetters: items.find(one => one.source === source)?.messages ?? 0, selection };
}

function sourcesText({ items }: LettersReport): string {
  if (items.length === 0) return NONE;
  const rows = items.map(one => [one.source, one.tenant, one.messages, one.bytes].map(String));
  return alignedTable([['SOURCE', 'TENANT', 'DEAD LETTERS', 'BYTES'], ...rows], new Set([2, 3]), CELL_MAX);
}

function lettersText({ items }: Page<LetterView>): string {
  const columns: Columns<LetterView> = {
    NUMBER: ({ number }) => number,
    AGE: { right: ({ publishedAtMs }) => duration(Date.now() - publishedAtMs) },
    TOPIC: ({ topic }) => topic,
    FROM: ({ clientId }) => clientId,
    PAYLOAD: previewOf,
    REASON: ({ reason }) => reason,
  };
  return tableOf(items, columns, CELL_MAX);
}
