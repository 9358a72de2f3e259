import type { Command } from 'commander';
import { call } from '../../../admin/api/io/client.js';
import { clean } from '../../../admin/control/finding.js';
import { LISTED_MAX, type MapFound, type MapOutcome, TIMEOUT_MS } from '../../../admin/ops/map/commands.js';
import { MAP_VALUE_BYTES_MAX } from '../../../storage/kv/map/map-codec.js';
import { millisecondCount, readAll, wholeNumber } from '../arguments.js';
import { DRY_RUN, printDryRun } from '../consent.js';
import { type NodeRequestOptions, nodeCommand, portOf, print } from '../node-requests.js';
import { complain } from '../report.js';
import { listedText } from '../tables/kv.js';

/** The commands for the cluster's map: `shoalmq kv get`, `put`, `delete`, `list`. */

const MAP_HELP = `
The map keeps small values for operators and their scripts: keys of up to 512 bytes, values of up to 64 KiB. Once a change is
done, every node reads the new value.

  $ shoalmq kv put config/mode normal
  $ shoalmq kv put config/ca - <ca.pem                   # the value from standard input, byte for byte
  $ shoalmq kv get config/mode
  $ shoalmq kv list config/
  $ shoalmq kv put lock mine --expect 0                  # only if the key does not exist
  $ shoalmq kv put config/mode calm --expect 7           # only if it still has revision 7
  $ shoalmq kv delete config/mode

Exit codes: 0 done; 1 not done (get: no such key); 2 unknown: the change may have happened or may still happen, for example
because a node died meanwhile. Read the key, or repeat the command: with --expect a change is never made twice.`;

/** The exit code for a change whose outcome is unknown. */
const EXIT_UNKNOWN = 2;

type Options = NodeRequestOptions & {
  expect?: number;
  timeout: number;
  limit: number;
  after?: string;
};

export function addMapCommands(kv: Command): void {
  const one = (usage: string, description: string) =>
    nodeCommand(kv, usage, description, MAP_HELP).option(
      '--timeout <ms>',
      'give up after so many milliseconds, or a time such as 5s',
      millisecondCount,
      TIMEOUT_MS,
    );

  const expecting = (command: Command) =>
    command.option(
      '--expect <revision>',
      'only if the key has this revision; 0: only if it does not exist',
      wholeNumber,
    );

  expecting(one('put <key> <value>', 'store a value; - reads it from standard input')).action(
    async (key: string, value: string, options: Options) => {
      const bytes = value === '-' ? await readAll(process.stdin, MAP_VALUE_BYTES_MAX) : Buffer.from(value);
      const body = {
        key,
        value: bytes.toString('base64'),
        expected: options.expect,
        timeoutMs: options.timeout,
      };
      const outcome = await call(portOf(options), 'POST /kv/map/put', { body });
      printOutcome(outcome, revision => `done, revision ${revision}`);
    },
  );
  expecting(one('delete <key>', 'remove a key'))
    .option(...DRY_RUN)
    .action(async (key: string, options: Options) => {
      if (options.dryRun) return countKey(key, options);
      const body = { key, expected: options.expect, timeoutMs: options.timeout };
      const outcome = await call(portOf(options), 'POST /kv/map/delete', { body });
      printOutcome(outcome, revision =>
        revision === 0 ? 'it was not there' : `done, it had revision ${revision}`,
      );
    });
  one('get <key>', 'print the value of a key')
    .option('--json', 'as JSON with the revision; the value is in Base64')
    .action(async (key: string, options: Options) => {
      const body = { key, timeoutMs: options.timeout };
      show(await call(portOf(options), 'POST /kv/map/get', { body }), key, options.json === true);
    });
  one('list [prefix]', 'list the keys, or those that begin with a prefix')
    .option('--after <key>', 'only keys after this one')
    .option('--limit <number>', `how many keys, up to ${LISTED_MAX}`, wholeNumber, 1_000)
    .option('--json', 'as JSON')
    .action(async (prefix: string | undefined, options: Options) => {
      const body = { prefix, after: options.after, entriesMax: options.limit, timeoutMs: options.timeout };
      const found = await call(portOf(options), 'POST /kv/map/list', { body });
      if (options.json) print(JSON.stringify(found));
      else if (found.outcome === 'listed') print(listedText(found));
      if (found.outcome === 'not-done') notDone(found.why);
    });
}

async function countKey(key: string, options: Options): Promise<void> {
  const found = await call(portOf(options), 'POST /kv/map/get', {
    body: { key, timeoutMs: options.timeout },
  });
  if (found.outcome === 'not-done') return notDone(found.why);
  const matches = found.outcome !== 'absent' && found.revision === (options.expect ?? found.revision);
  printDryRun(options, { keys: Number(matches) });
}

function printOutcome(outcome: MapOutcome, words: (revision: number) => string): void {
  if (outcome.outcome === 'done')
    return print(outcome.revision === null ? 'done; its answer was lost' : words(outcome.revision));
  if (outcome.outcome === 'not-done') return notDone(outcome.why);
  complain(`unknown: ${clean(outcome.why)}`);
  process.exitCode = EXIT_UNKNOWN;
}

function show(found: MapFound, key: string, isJson: boolean): void {
  if (isJson) print(JSON.stringify(found));
  if (found.outcome === 'not-done') return notDone(found.why);
  if (found.outcome === 'absent') {
    process.exitCode = 1;
    if (!isJson) complain(`there is no ${clean(key)}`);
    return;
  }
  if (isJson) return;
  const bytes = Buffer.from(found.value, 'base64');
  process.stdout.write(bytes);
  // A terminal gets a final newline, so that the prompt starts on its own line. A file or pipe gets the exact value.
  if (process.stdout.isTTY && bytes.at(-1) !== LINE_FEED) process.stdout.write('\n');
}

const LINE_FEED = 0x0a;

function notDone(reason: string): void {
  complain(`not done: ${clean(reason)}`);
  process.exitCode = 1;
}
