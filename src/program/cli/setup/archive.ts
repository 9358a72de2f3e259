import { z } from 'zod';
import { archiveKeys } from '../../../broker/config/archive.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import type { Kind } from './setup.js';
import { tenantName } from './tenants.js';

const limits = { keepDays: archiveKeys.keepDays.optional(), bytesMax: archiveKeys.bytesMax.optional() };
const tenantSettings = z.strictObject({ tenant: tenantName, filters: archiveKeys.filters, ...limits });

export const archiveSections = {
  archive: z
    .strictObject({
      filters: archiveKeys.filters.optional(),
      ...limits,
      tenants: z.array(tenantSettings).optional(),
    })
    .refine(
      ({ filters, tenants = [], keepDays, bytesMax }) =>
        filters !== undefined || tenants.length > 0 || (keepDays ?? bytesMax) === undefined,
      "has limits that apply to no tenant; add filters or tenants, or set them in the nodes' configuration",
    )
    .optional(),
};

export const ARCHIVES: Kind<z.output<z.ZodObject<typeof archiveSections>>> = {
  name: 'archive',
  section: 'archive',
  pruning: () => 'reset',
  write: entries => ({
    archive:
      entries.length === 0 ? {} : { tenants: entries.map(({ tenant, value }) => ({ tenant, ...value })) },
  }),
  wanted: ({ archive: { filters, tenants = [], ...common } = {} }) => [
    ...(filters
      ? [{ tenant: DEFAULT_TENANT, name: '', value: { filters, ...common }, path: ['archive', 'filters'] }]
      : []),
    ...tenants.map(({ tenant, ...own }, at) => ({
      tenant,
      name: '',
      value: { ...common, ...own },
      path: ['archive', 'tenants', at],
    })),
  ],
};
