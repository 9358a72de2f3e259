import { z } from 'zod';
import {
  type RefusalFilter,
  type RefusalGroup,
  refusalKind,
  refusalsSchema,
} from '../../../common/clients/refusals.js';
import { ok } from '../../control/response.js';
import { route } from '../../control/route.js';
import { VIEWING } from '../route-kinds.js';
import { CAUSES_MAX } from './merge.js';
import { remedyOf } from './remedies.js';

interface Refusals {
  list(filter: RefusalFilter): Promise<{ groups: RefusalGroup[]; missing: string[] }>;
}

const TRUNCATED = `Only the latest ${CAUSES_MAX} causes are listed. Choose a tenant or a kind, or search for a client.`;

export function refusalRoutes(refusals: Refusals) {
  return [
    route({
      ...VIEWING,
      path: '/api/v1/refusals',
      summary: 'List the recent refusals of connections, subscriptions and messages by their cause',
      query: z.object({
        kind: refusalKind.optional(),
        contains: z
          .string()
          .optional()
          .describe('A part of the client id, user, address or topic, in any letter case.'),
      }),
      response: refusalsSchema,
      async handle({ query, tenant, caller }) {
        const { groups, missing } = await refusals.list({
          ...query,
          tenant,
          seesAllTenants: caller!.tenant === undefined,
        });
        const items = groups.map(group => ({ ...group, remedy: remedyOf(group) }));
        return ok({ items, missing, warnings: items.length < CAUSES_MAX ? undefined : [TRUNCATED] });
      },
    }),
  ];
}
