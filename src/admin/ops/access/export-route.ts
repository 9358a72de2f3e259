import { z } from 'zod';
import { USER, userId } from '../../../broker/records/access.js';
import type { Records } from '../../../broker/records/records.js';
import { versionOf } from '../../../broker/records/versions.js';
import { model, version } from '../../../common/base/data.js';
import { TENANT_QUERY } from '../../control/invoke.js';
import { pageOf, paging, readPage } from '../../control/paging.js';
import { ok } from '../../control/response.js';
import { route } from '../../control/route.js';

const user = model('ExportedUser', {
  tenant: z.string(),
  name: z.string(),
  hash: z.string(),
  scram: z.string().optional(),
  version,
});

/** Lists the users in the form that the import takes. Only a caller who may also make a backup gets the hashes. */
export function exportRoute(records: Records) {
  return route({
    method: 'GET',
    path: '/api/v1/users/export',
    summary: 'List the stored users with their password hashes',
    role: 'administrator',
    scope: 'cluster',
    query: TENANT_QUERY.extend(paging),
    response: pageOf(user),
    handle({ query }) {
      const prefix = query.tenant === undefined ? '' : `${query.tenant}/`;
      const page = readPage(query, after => records.list(USER, prefix, after), userId);
      const items = page.items
        .filter(({ tenant }) => tenant === (query.tenant ?? tenant))
        .map(one => ({
          tenant: one.tenant,
          name: one.name,
          hash: one.hash,
          scram: one.scram,
          version: versionOf(USER, one),
        }));
      return ok({ ...page, items });
    },
  });
}
