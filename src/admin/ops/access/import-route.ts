/**
 * Imports users with their password hashes. All users come in one request, so the node checks every one, and the room for
 * all, before it stores the first. It then stores them even if the caller disconnects. Only the loss of the node, its
 * disk or the majority stops it halfway, and the same request then adds the rest.
 *
 * A tenant's key may not import, because a hash decides how much CPU and memory each login costs.
 */

import pMap from 'p-map';
import { z } from 'zod';
import { parseScram } from '../../../broker/auth/credentials.js';
import { isUserHash } from '../../../broker/auth/foreign-hashes.js';
import { Semaphore } from '../../../broker/auth/semaphore.js';
import { newUserError, USER, type User, userId } from '../../../broker/records/access.js';
import { RECORDS_MAX } from '../../../broker/records/budgets.js';
import { type Records, RecordsError } from '../../../broker/records/records.js';
import { nextChangeMs, VersionConflict } from '../../../broker/records/versions.js';
import { type Data, model, version, warnings } from '../../../common/base/data.js';
import { within } from '../../../common/base/io/timeout.js';
import { type Refusal, refusal } from '../../control/response.js';
import { route } from '../../control/route.js';
import { CHANGING_CLUSTER } from '../route-kinds.js';
import { type AccessSources, warningsOf } from './settings.js';

const BODY_BYTES_MAX = 64 * 2 ** 20;
/** A user is one element with up to six fields. One user too many gets the error that names the maximum. */
const BODY_VALUES_MAX = 7 * (RECORDS_MAX + 2);
/** This many users are written at once, so that they share entries of the map's log. */
const WRITES_MAX = 64;
/** This many passwords are verified at once, so that half of libuv's threads stay free for files and DNS. */
const VERIFICATIONS_MAX = 2;
const PROGRESS_MS = 1_000;

const outcome = model('UserImport', {
  added: z.int(),
  replaced: z.int(),
  unchanged: z.int(),
  isRunning: z.literal(true).optional().describe('A further line follows.'),
  failure: z.string().optional().describe('The reason why the remaining users were not stored.'),
  warnings,
});

export function importRoute(sources: AccessSources) {
  return route({
    ...CHANGING_CLUSTER,
    path: '/api/v1/users/import',
    summary: 'Add or replace users with their password hashes; one line follows when all are stored',
    bodyBytesMax: BODY_BYTES_MAX,
    bodyValuesMax: BODY_VALUES_MAX,
    body: z.strictObject({
      users: z
        .array(
          z.strictObject({
            tenant: z.string().min(1),
            name: z.string(),
            hash: z.string().max(1_024),
            scram: z.string().max(1_024).optional().describe('The SCRAM keys that the export has returned.'),
            version: version
              .optional()
              .describe('The user is replaced if it has this version. Another one stops the import.'),
            password: z
              .string()
              .max(65_535)
              .optional()
              .describe(
                'The password of the hash. A user that already has it stays unchanged, and connected.',
              ),
          }),
        )
        .max(RECORDS_MAX),
    }),
    query: z.object({
      progress: z.stringbool().default(false).describe('Also send the counts so far, every second.'),
    }),
    hasSecretBody: true,
    response: outcome,
    isStream: true,
    handle: ({ body, query }) => {
      const changedAtMs = Math.round(sources.env.clock.wallMs());
      const users = body.users.map(({ password: _, version: __, ...user }) => ({ ...user, changedAtMs }));
      const refused = refusalOf(sources.records, users);
      if (refused !== undefined) return refused;
      const counts = { added: 0, replaced: 0, unchanged: 0 };
      const storing = store(sources.records, users, body.users, counts);
      async function* items(): AsyncIterable<Data<typeof outcome>> {
        while (query.progress && !(await within(PROGRESS_MS, storing))) yield { ...counts, isRunning: true };
        yield { ...(await storing), warnings: warningsOf(sources, 'users') };
      }
      return { status: 200, items: items() };
    },
  });
}

function refusalOf(records: Records, users: readonly User[]): Refusal | undefined {
  const byId = new Map<string, User>();
  for (const [at, user] of users.entries()) {
    const error =
      isUserHash(user.hash) && (user.scram === undefined || parseScram(user.scram))
        ? newUserError(user)
        : 'the hash has no known form';
    if (error !== undefined) return refusal(400, `users.${at}: ${error}`);
    if (byId.has(userId(user))) return refusal(400, `users.${at}: the user is named twice`);
    byId.set(userId(user), user);
  }
  const lack = records.lackOfCapacity(USER, byId);
  return lack === undefined ? undefined : refusal(409, `not all users would fit, because then ${lack}`);
}

interface Conditions {
  readonly password?: string | undefined;
  readonly version?: string | undefined;
}

async function store(
  records: Records,
  users: readonly User[],
  conditions: readonly Conditions[],
  counts: Record<'added' | 'replaced' | 'unchanged', number>,
): Promise<Data<typeof outcome>> {
  const { isPasswordOf } = await import('../../../broker/auth/io/password-hash.js');
  const verifications = new Semaphore(VERIFICATIONS_MAX, WRITES_MAX);
  let failure: string | undefined;
  /** Returns the stored hash if it is one of the same password, with another salt. */
  const equivalentHash = async (user: User, password: string | undefined): Promise<string | undefined> => {
    const hash = records.get(USER, userId(user))?.hash;
    if (hash === undefined || password === undefined) return undefined;
    await verifications.enter();
    return (await isPasswordOf(hash, password).finally(() => verifications.leave())) ? hash : undefined;
  };
  const storeOne = async (user: User, { password, version }: Conditions): Promise<void> => {
    try {
      const equivalent = await equivalentHash(user, password);
      const isSame = ({ hash, scram }: User) =>
        (hash === user.hash || hash === equivalent) &&
        (scram === user.scram || (user.scram ?? version) === undefined);
      const previous = await records.update(
        USER,
        userId(user),
        old => (old && isSame(old) ? old : { ...user, changedAtMs: nextChangeMs(user.changedAtMs, old) }),
        version,
      );
      if (previous === undefined) counts.added++;
      else counts[isSame(previous) ? 'unchanged' : 'replaced']++;
    } catch (error) {
      if (!(error instanceof RecordsError || error instanceof VersionConflict)) throw error;
      failure ??= error.message;
    }
  };
  await pMap(users, (user, at) => (failure === undefined ? storeOne(user, conditions[at]!) : undefined), {
    concurrency: WRITES_MAX,
  });
  return { ...counts, failure };
}
