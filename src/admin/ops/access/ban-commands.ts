import {
  BAN,
  type Ban,
  type BanTarget,
  banId,
  banIdPrefix,
  banIdPrefixOf,
  canonicalRange,
  isInForce,
} from '../../../broker/records/bans.js';
import { prefixOf, type Records } from '../../../broker/records/records.js';
import type { Env } from '../../../common/base/env.js';
import { ok, type Refusal, type Response, refusal } from '../../control/response.js';

/** Lists, adds and removes bans for the routes under /api/v1 and /api/v5. */

export interface BanSources {
  readonly records: Records;
  readonly env: Pick<Env, 'clock'>;
}

/** The limit applies to each tenant, and to the bans for all tenants, so that no tenant can use up the records. */
export const BANS_MAX = 10_000;
/** Each new ban removes up to this many expired bans of its tenant. */
const PURGED_MAX = 4;

const NO_RANGE = refusal(400, 'an address has to be an IP address, or a range such as 10.0.0.0/8');

/** Yields the bans in force whose ids begin with `idPrefix` and come after `afterId`. */
export function* listBans({ records, env }: BanSources, idPrefix: string, afterId = ''): Generator<Ban> {
  const nowMs = env.clock.wallMs();
  for (const ban of records.list(BAN, idPrefix, afterId)) if (isInForce(ban, nowMs)) yield ban;
}

/** The time at which each ban ends, by `banIdPrefix` and then by id. */
type BanEnds = Map<string, Map<string, number>>;
const ENDS = new WeakMap<Records, BanEnds>();

/** Follows the bans, so that a new ban does not parse all others of its tenant. */
function followEnds(records: Records): BanEnds {
  const byTenant: BanEnds = new Map();
  records.watch(BAN, (key, ban) => {
    const id = key.slice(prefixOf(BAN).length);
    const prefix = banIdPrefixOf(id);
    const ends = byTenant.get(prefix) ?? new Map<string, number>();
    if (ban === undefined) ends.delete(id);
    else ends.set(id, ban.untilMs ?? Number.POSITIVE_INFINITY);
    if (ends.size === 0) byTenant.delete(prefix);
    else byTenant.set(prefix, ends);
  });
  return byTenant;
}

/** Stores a ban, unless its target is banned already. @throws RecordsError. */
export async function addBan({ records, env }: BanSources, wanted: Ban): Promise<Response<Ban>> {
  const ban = canonical(wanted);
  if (ban === undefined) return NO_RANGE;
  const nowMs = env.clock.wallMs();
  if (!isInForce(ban, nowMs)) return refusal(400, 'the end of the ban is in the past');
  const unlessExpired = (one: Ban | undefined) =>
    one !== undefined && isInForce(one, nowMs) ? one : undefined;
  const ends =
    ENDS.getOrInsertComputed(records, followEnds).get(banIdPrefix(ban.tenant)) ?? new Map<string, number>();
  const expired: string[] = [];
  for (const [id, untilMs] of ends) if (untilMs <= nowMs) expired.push(id);
  if (ends.size - expired.length >= BANS_MAX)
    return refusal(409, `there are ${BANS_MAX} bans already: remove some, or ban a range of addresses`);
  await Promise.all(expired.slice(0, PURGED_MAX).map(id => records.update(BAN, id, unlessExpired)));
  const previous = await records.update(BAN, banId(ban), present => unlessExpired(present) ?? ban);
  if (unlessExpired(previous) === undefined) return ok(ban);
  return {
    status: 409,
    body: { error: 'there is such a ban already: remove it first', code: 'ALREADY_EXISTS' },
  };
}

/** Removes a ban. Resolves to a refusal if there is none. @throws RecordsError. */
export async function removeBan(
  { records, env }: BanSources,
  wanted: BanTarget,
): Promise<Refusal | undefined> {
  const target = canonical(wanted);
  if (target === undefined) return NO_RANGE;
  const previous = await records.update(BAN, banId(target), () => undefined);
  if (previous !== undefined && isInForce(previous, env.clock.wallMs())) return undefined;
  return refusal(
    404,
    `there is no such ban for ${target.tenant === undefined ? 'all tenants' : 'this tenant'}`,
  );
}

function canonical<Target extends BanTarget>(target: Target): Target | undefined {
  const who = target.kind === 'address' ? canonicalRange(target.who) : target.who;
  return who === undefined ? undefined : { ...target, who };
}
