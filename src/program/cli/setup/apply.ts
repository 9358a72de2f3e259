/** Shows the changes of a plan, and makes them. */
import pMap from 'p-map';
import { awaitDeletion } from '../../../admin/api/calls.js';
import { type AdminPort, call, streamAdmin } from '../../../admin/api/io/client.js';
import { isAccepted } from '../../../admin/control/consent.js';
import { clean } from '../../../admin/control/finding.js';
import { ShoalError } from '../../../common/base/errors.js';
import { NO_VERSION } from '../../../common/base/no-version.js';
import { counted } from '../../../common/clients/words.js';
import { consequencesIn, FORECAST_WAIT_MS } from '../consent.js';
import { print, warn } from '../node-requests.js';
import { complain, refused } from '../report.js';
import { type Change, keyOf, type Plan, REQUESTS_MAX } from './plan.js';
import type { Context } from './setup.js';

const SIGNS = { add: '+', change: '~', delete: '-' } as const;
const DONE = { add: 'added', change: 'changed', delete: 'deleted' } as const;
const SIGNALS = ['SIGINT', 'SIGTERM'] as const;

export function changeText({ action, title, details = [] }: Change): string {
  return [`${SIGNS[action]} ${title}`, ...details.map(line => `    ${line}`)].map(clean).join('\n');
}

/** Returns whether the consent to the plan `shown` covers another. */
export function isWithin(plan: Plan, shown: Plan): boolean {
  const changesOf = ({ stages }: Plan) => new Set(stages.flat().map(changeText));
  const ids = shown.consequences.map(({ id }) => id);
  return changesOf(plan).isSubsetOf(changesOf(shown)) && plan.consequences.every(one => isAccepted(one, ids));
}

/** Waits until no other run holds the lock, and keeps it until `signal` is aborted. The returned signal says that it is lost. */
export async function takeLock(port: AdminPort, signal: AbortSignal): Promise<AbortSignal> {
  const lost = new AbortController();
  const taken = Promise.withResolvers<AbortSignal>();
  const follow = async () => {
    let known: string | undefined;
    for await (const { holder } of streamAdmin<{ holder?: string }>(
      port,
      'POST',
      '/api/v1/setup/lock',
      undefined,
      signal,
    )) {
      if (holder === undefined) taken.resolve(lost.signal);
      else if (holder !== known)
        complain(clean(`waiting for the end of another run, by ${(known = holder)}`));
    }
    throw refused('the node cannot store the lock that keeps other runs out');
  };
  follow()
    .catch(taken.reject)
    .finally(() => lost.abort());
  return taken.promise;
}

/** The node checks each change again, and refuses it if it has a consequence that was not shown. */
async function send(change: Change, accepted: readonly string[], context: Context) {
  const { kind, title, wanted, stored } = change;
  const port = { ...context.port, waitMs: FORECAST_WAIT_MS };
  const value = change.value ?? (wanted && (await kind.valueFor!(wanted, stored, context)));
  const body = { kind: kind.name, key: keyOf(change), value, force: true };
  const request = (conditions = {}) =>
    call(port, 'POST /api/v1/setup/change', { title, body, ...conditions });
  const ifMatch = stored?.version ?? change.version ?? NO_VERSION;
  const response = await request({ ifMatch, accept: kind.isInterdependent ? undefined : accepted.join() });
  await awaitDeletion(response, request, text => complain(clean(`the deletion of the ${title} ${text}`)));
  return response;
}

/** Marks the settings that the file lists and that existed before, so that a later `--prune` may delete them. */
export async function adopt({ adoptions }: Plan, context: Context): Promise<void> {
  if (adoptions.length === 0) return;
  complain(
    `taking over ${counted(adoptions.length, 'existing user')} of the file, which --prune may delete from now on`,
  );
  await pMap(adoptions, change => send(change, [], context), { concurrency: REQUESTS_MAX });
}

/** Warns if settings of the changed kinds have no effect. Only the final chains of logins and rights can tell that. */
export async function warnOfUnusedKinds(changes: readonly Change[], { port }: Context): Promise<void> {
  for (const kind of new Set(changes.flatMap(({ action, kind }) => (action === 'delete' ? [] : kind.name)))) {
    const { warnings = [] } = await call(port, 'GET /api/v1/setup/:kind', { kind, limit: 1 });
    for (const text of warnings) warn(text);
  }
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
export async function makeChanges(
  { stages, consequences, warnings }: Plan,
  context: Context,
  lostLock?: AbortSignal,
): Promise<void> {
  const total = stages.flat().length;
  const accepted = Map.groupBy(consequences, ({ subject }) => subject);
  const warned = new Set(warnings);
  let done = 0;
  let stop: { readonly code: ShoalError['code']; readonly cause: string } | undefined;
  const interrupt = () => {
    for (const signal of SIGNALS) process.off(signal, interrupt);
    stop ??= { code: 'SHOAL_ADMIN_REFUSED', cause: 'it was interrupted' };
    complain('waiting for the changes that have begun');
  };
  const make = async (change: Change) => {
    if (lostLock?.aborted)
      stop ??= { code: 'SHOAL_ADMIN_UNREACHABLE', cause: 'it has lost the lock that keeps other runs out' };
    if (stop !== undefined) return;
    const shown = accepted.get(change.title)?.map(({ id }) => id) ?? [];
    try {
      const { warnings = [], pending = [] } = await send(change, shown, context);
      done++;
      print(clean(`${DONE[change.action]} the ${change.title}`));
      const late =
        pending.length === 0 ? [] : [`These nodes have not applied a change yet: ${pending.join(', ')}.`];
      for (const text of [...warnings, ...late]) if (!warned.has(text) && warned.add(text)) warn(text);
    } catch (error) {
      if (!(error instanceof ShoalError)) throw error;
      const outcome = error.code === 'SHOAL_ADMIN_UNREACHABLE' ? 'has an unknown outcome' : 'has failed';
      const unseen = consequencesIn(error)
        ?.flatMap(one => (isAccepted(one, shown) ? [] : one.text))
        .join(' ')
        .replace(/\.$/, '');
      const cause = clean(
        `the change of the ${change.title} ${unseen ? `has further consequences now: ${unseen}` : `${outcome}: ${error.message}`}`,
      );
      if (stop === undefined) stop = { code: error.code, cause };
      else complain(cause);
    }
  };
  for (const signal of SIGNALS) process.on(signal, interrupt);
  try {
    for (const stage of stages)
      await pMap(stage, make, { concurrency: stage[0]!.kind.isSerial ? 1 : REQUESTS_MAX });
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
