import { z } from 'zod';
import { model } from '../../../common/base/data.js';
import { clean } from '../../control/finding.js';
import { tenantId } from '../../control/invoke.js';
import { ok, type Response, refusal } from '../../control/response.js';
import { route } from '../../control/route.js';
import { CHANGING_CLUSTER, VIEWING_CLUSTER } from '../route-kinds.js';
import type { Places } from './places.js';
import { placesSchema } from './places.js';

const placement = model('Placement', {
  tenant: tenantId,
  group: z.string().describe('A name from storage.groups, or "" for the default group.'),
});
type Placement = z.infer<typeof placement>;

export function placeRoutes(places: Places) {
  return [
    route({
      ...VIEWING_CLUSTER,
      path: '/traffic/places',
      summary: 'List the tenants that were moved to another store group',
      response: placesSchema,
      handle: async () => ok(await places.report()),
    }),
    route({
      ...CHANGING_CLUSTER,
      path: '/traffic/place',
      summary: 'Begin to move a tenant to a store group',
      body: placement,
      response: placement,
      handle: ({ body }) => place(places, body),
    }),
  ];
}

async function place(places: Places, { tenant, group }: Placement): Promise<Response<Placement>> {
  const { groups } = places;
  if (group !== '' && !groups.includes(group)) {
    const known = groups.length === 0 ? 'is empty' : `has ${groups.join(', ')}`;
    return refusal(404, `there is no group ${clean(group).slice(0, 100)}: storage.groups ${known}`);
  }
  const reason = await places.place(tenant, group);
  return reason === undefined ? ok({ tenant, group }) : refusal(409, reason);
}
