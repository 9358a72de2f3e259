import { z } from 'zod';
import { missing } from '../../../common/base/data.js';
import { type Clients, PAGE_ITEMS_MAX } from '../../../common/clients/clients.js';
import { ok } from '../../control/response.js';
import { route } from '../../control/route.js';
import type { DeviceService } from '../devices/service.js';
import { VIEWING } from '../route-kinds.js';

/** Returns the route with which a command finds the tenant of a device. */
export function deviceTenantRoute(service: DeviceService, clients: Clients) {
  return route({
    ...VIEWING,
    path: '/api/v1/devices/:id/tenants',
    summary: 'List the tenants that have a connection, a session or a past connection with a client id',
    params: z.object({ id: z.string().describe('The client id, percent-encoded.') }),
    response: z.object({ items: z.array(z.string()), missing }),
    async handle({ params: { id: clientId }, tenant }) {
      // A connection that ends meanwhile is found among the records, which are therefore read last.
      const present = await clients.list({ tenant, clientIds: [clientId], limit: PAGE_ITEMS_MAX });
      const past = await service.tenants.requestAll({ clientId });
      const all = [...present.items.map(one => one.tenant), ...past.responses.flatMap(({ value }) => value)];
      return ok({
        items: [...new Set(all)].filter(name => name === (tenant ?? name)).sort(),
        missing: tenant === undefined ? [...new Set([...present.missing, ...past.missing])] : [],
      });
    },
  });
}
