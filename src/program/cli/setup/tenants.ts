import { z } from 'zod';
import { tenantId } from '../../../admin/control/invoke.js';
import { changesOf } from '../../../admin/ops/tenants/schemas.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { detailsOf, type Fields, type Kind } from './setup.js';

export const tenantName = tenantId.refine(
  name => name !== '*',
  'must name one tenant; "*" is no wildcard here',
);

export const tenantSections = {
  tenants: z
    .map(
      tenantName,
      z.strictObject({
        quotas: changesOf('quotas'),
        limits: changesOf('limits'),
        features: changesOf('features'),
      }),
    )
    .optional(),
};

/** Returns the settings by keys such as `quotas.connectionsMax`. */
function flat(sections: Fields = {}): Fields {
  const entries = Object.entries(sections).flatMap(([section, own]) =>
    Object.entries(own as Fields).map(([key, value]) => [`${section}.${key}`, value]),
  );
  return Object.fromEntries(entries);
}

export const TENANTS: Kind<z.output<z.ZodObject<typeof tenantSections>>> = {
  name: 'tenant',
  section: 'tenants',
  pruning: ({ tenant }, isInUse) => (isInUse || tenant === DEFAULT_TENANT ? 'reset' : 'delete'),
  details: (before, after) => (after ? detailsOf(flat(before), flat(after)) : []),
  write: entries => ({ tenants: new Map(entries.map(({ tenant, value }) => [tenant, value])) }),
  wanted: ({ tenants = new Map() }) =>
    Array.from(tenants, ([tenant, value]) => ({ tenant, name: '', value, path: ['tenants', tenant] })),
};
