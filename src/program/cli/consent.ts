/** Shows the consequences that the node has computed for a change of settings, and gets the operator's consent. */
import type { Command } from 'commander';
import type { InputOf, ResultOf, RouteName } from '../../admin/api/calls.js';
import { call } from '../../admin/api/io/client.js';
import { hasOutgrown } from '../../admin/control/consent.js';
import { type Consequence, countText, type Forecast } from '../../admin/control/consequences.js';
import { clean } from '../../admin/control/finding.js';
import { ShoalError } from '../../common/base/errors.js';
import { agrees, type NodeRequestOptions, portOf, printReport } from './node-requests.js';
import { refused } from './report.js';

type ConsentOptions = Pick<NodeRequestOptions, 'json' | 'force'> & { readonly yes?: true | undefined };

export const DRY_RUN = ['--dry-run', 'say what would be lost, and change nothing'] as const;
/** A count reads all nodes, and a change waits for them. */
export const FORECAST_WAIT_MS = 30_000;

/** A command whose only consequence is what it says, such as the suspension of a tenant, is its own consent. */
export const STATED = { yes: true } as const;

export function withConsent(command: Command): Command {
  return command.option('-y, --yes', 'accept the consequences without a question').option(...DRY_RUN);
}

/** The keys of `wouldDelete` are plural nouns, such as `retainedMessages`. */
export function printDryRun(
  options: ConsentOptions,
  wouldDelete: Forecast['wouldDelete'] = {},
  others: Forecast = {},
): void {
  const parts = Object.entries(wouldDelete).map(([what, count]) => countText(what, count));
  const text = `${parts.length === 0 ? '' : `would delete ${parts.join(', ')}; `}nothing was changed`;
  printReport(options, { wouldDelete, ...others }, () => text);
}

export function consequencesText(consequences: readonly Consequence[]): string {
  return consequences.map(({ text }) => `! ${clean(text)}\n`).join('');
}

/** Returns the consequences of a change that the node has refused for lack of consent. */
export function consequencesIn(error: unknown): readonly Consequence[] | undefined {
  return error instanceof ShoalError ? (error.cause as Forecast | undefined)?.consequences : undefined;
}

/** Throws unless the options or the operator accept these consequences. Returns true if it has asked. */
export async function requireConsent(
  consequences: readonly Consequence[],
  { yes, force }: ConsentOptions,
): Promise<boolean> {
  const open = consequences.filter(
    ({ kind, needsForce, isStated }) =>
      !isStated && !(force && kind === 'locks-out') && !(yes && !needsForce),
  );
  if (open.length === 0) return false;
  if (process.stdin.isTTY && (await agrees('Go on? [y/N] '))) return true;
  const options = new Set(open.map(({ needsForce }) => (needsForce ? '--force' : '--yes')));
  throw refused(
    'nothing was changed, because of the consequences above',
    `To accept them, add ${[...options].join(' and ')}.`,
  );
}

/** Makes a change with the operator's consent, and prints the response with `textOf`. It returns nothing in a dry run. */
export async function changeSetting<Name extends RouteName>(
  options: NodeRequestOptions,
  name: Name,
  input: InputOf<Name>,
  textOf?: (result: ResultOf<Name>) => string,
): Promise<ResultOf<Name> | undefined> {
  const port = { ...portOf(options), waitMs: FORECAST_WAIT_MS };
  const send = (conditions: object) => call(port, name, Object.assign({}, input, conditions));
  if (options.dryRun) {
    const { wouldDelete, consequences = [], warnings } = (await send({ dryRun: true })) as Forecast;
    process.stderr.write(consequencesText(consequences));
    return void printDryRun(options, wouldDelete, { consequences, warnings });
  }
  for (let accepted: readonly Consequence[] = []; ;)
    try {
      const result = await send({ accept: accepted.map(({ id }) => id).join() });
      if (textOf) printReport(options, result ?? { deleted: true }, () => textOf(result));
      return result;
    } catch (error) {
      accepted = consequencesIn(error) ?? [];
      if (accepted.length === 0) throw error;
      process.stderr.write(consequencesText(accepted));
      await requireConsent(accepted, { ...options, yes: options.yes ?? options.force });
    }
}

/**
 * Throws unless the operator accepts a deletion, at a terminal or with `--yes`. `count` runs only for the question, and after
 * the answer, because the number may have outgrown it.
 */
export async function confirmDeletion(
  effect: string,
  { yes }: ConsentOptions,
  count?: () => Promise<number>,
): Promise<void> {
  if (yes) return;
  for (let shown: number[] | undefined; process.stdin.isTTY;) {
    const present = count ? [await count()] : [];
    if (shown && !hasOutgrown(shown, present)) return;
    if (!(await agrees(`${effect}${count ? ` (${present[0]} now)` : ''}; go on? [y/N] `))) break;
    shown = present;
  }
  throw refused(`nothing was deleted: ${effect}`, 'To accept that, add --yes.');
}

/** Asks for confirmation. Without a terminal, the command must be given `--yes`. */
export async function isConfirmed(isSure: boolean, request: string): Promise<boolean> {
  if (isSure) return true;
  if (!process.stdin.isTTY)
    throw refused(
      'this needs a confirmation, and standard input is not a terminal',
      'If you are sure, add --yes.',
    );
  if (await agrees(request)) return true;
  process.stderr.write('nothing was done\n');
  process.exitCode = 1;
  return false;
}
