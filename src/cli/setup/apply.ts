/** Shows the changes of a plan, and makes them. */
import { ShoalError } from '../../base/errors.js';
import { counted } from '../../clients/words.js';
import { clean } from '../../control/finding.js';
import { print, warn } from '../node-requests.js';
import { complain } from '../report.js';
import { mapLimited, REQUESTS_MAX, type Stage } from './plan.js';
import type { Change } from './setup.js';

const SIGNS = { add: '+', change: '~', delete: '-' } as const;
const DONE = { add: 'added', change: 'changed', delete: 'deleted' } as const;
const SIGNALS = ['SIGINT', 'SIGTERM'] as const;

export function changeText({ action, title, details = [], loss }: Change): string {
  const lines = [...details, ...(loss === undefined ? [] : [`loses ${loss}`])].map(line => `    ${line}`);
  return [`${SIGNS[action]} ${title}`, ...lines].map(clean).join('\n');
}

/** Returns a text such as "2 to add, 0 to change, 1 to delete". */
export function summaryOf(changes: readonly Change[]): string {
  return Object.keys(SIGNS)
    .map(one => `${changes.filter(({ action }) => action === one).length} to ${one}`)
    .join(', ');
}

/**
 * Makes the changes, and prints each one when it is done. After a failure or a signal, it begins no further change, and waits
 * for those that have begun. A second signal ends the process.
 *
 * @throws ShoalError unless all changes were made.
 */
export async function makeChanges(stages: readonly Stage[]): Promise<void> {
  const total = stages.flatMap(({ changes }) => changes).length;
  const warned = new Set<string>();
  let done = 0;
  let stop: { readonly code: ShoalError['code']; readonly cause: string } | undefined;
  const interrupt = () => {
    for (const signal of SIGNALS) process.off(signal, interrupt);
    stop ??= { code: 'SHOAL_ADMIN_REFUSED', cause: 'it was interrupted' };
    complain('waiting for the changes that have begun');
  };
  const make = async (change: Change) => {
    if (stop !== undefined) return;
    try {
      const response = await change.make();
      done++;
      print(clean(`${DONE[change.action]} the ${change.title}`));
      for (const text of warningsOf(response)) if (!warned.has(text) && warned.add(text)) warn(text);
    } catch (error) {
      if (!(error instanceof ShoalError)) throw error;
      const outcome = error.code === 'SHOAL_ADMIN_UNREACHABLE' ? 'has an unknown outcome' : 'has failed';
      const cause = clean(`the change of the ${change.title} ${outcome}: ${error.message}`);
      if (stop === undefined) stop = { code: error.code, cause };
      else complain(cause);
    }
  };
  for (const signal of SIGNALS) process.on(signal, interrupt);
  try {
    for (const { changes, isSerial } of stages) await mapLimited(changes, isSerial ? 1 : REQUESTS_MAX, make);
  } finally {
    for (const signal of SIGNALS) process.off(signal, interrupt);
  }
  if (done === total) return print(`made ${counted(total, 'change')}`);
  throw new ShoalError(
    stop!.code,
    `the command has made ${done} of ${counted(total, 'change')}, and stopped because ${stop!.cause}`,
    {
      remedy: 'Run it again with --dry-run to see what remains, and then without to finish.',
    },
  );
}

function warningsOf(response: unknown): readonly string[] {
  const { warnings = [], pending = [] } = (response ?? {}) as Partial<
    Record<'warnings' | 'pending', readonly string[]>
  >;
  return pending.length === 0
    ? warnings
    : [...warnings, `These nodes have not applied a change yet: ${pending.join(', ')}.`];
}
