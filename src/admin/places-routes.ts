import { TENANT_PREFIX_LENGTH_MAX } from '../rpc/traffic.js';
import { type Answer, type Route, type Routes, refusal } from './admin.js';
import { clean } from './finding.js';
import type { Places } from './places.js';

const USAGE = `the body has to be {"tenant": TEXT of 1 to ${TENANT_PREFIX_LENGTH_MAX}, "group": NAME}, with "" for the default group`;

export function placeRoutes(places: Places): Routes {
  return new Map<string, Route>([
    ['GET /traffic/places', async () => ({ status: 200, body: await places.report() })],
    ['POST /traffic/place', body => place(places, (body ?? {}) as Readonly<Record<string, unknown>>)],
  ]);
}

/** Starts moving a tenant, and answers as soon as the move has begun. */
async function place(places: Places, { tenant, group }: Readonly<Record<string, unknown>>): Promise<Answer> {
  if (!isTenant(tenant) || typeof group !== 'string') return refusal(400, USAGE);
  const { groups } = places;
  if (group !== '' && !groups.includes(group)) {
    const known = groups.length === 0 ? 'is empty' : `has ${groups.join(', ')}`;
    return refusal(404, `there is no group ${clean(group).slice(0, 100)}: storage.groups ${known}`);
  }
  const why = await places.place(tenant, group);
  return why === undefined ? { status: 200, body: { tenant, group } } : refusal(409, why);
}

function isTenant(value: unknown): value is string {
  return (
    typeof value === 'string' && value.length <= TENANT_PREFIX_LENGTH_MAX && /^[^\0\p{Cs}]+$/u.test(value)
  );
}
