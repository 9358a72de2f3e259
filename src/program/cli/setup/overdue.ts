import { z } from 'zod';
import { overdueRule } from '../../../broker/config/devices.js';
import { type Kind, tenantKeys } from './setup.js';

export const overdueSections = {
  devices: z.strictObject({ rules: z.array(overdueRule).optional() }).optional(),
};

export const OVERDUE_RULES: Kind<z.output<z.ZodObject<typeof overdueSections>>> = {
  name: 'overdue',
  section: 'devices',
  write(entries) {
    const rules = entries.map(({ tenant, name, value }) => ({
      ...tenantKeys(tenant),
      ...(name && { prefix: name }),
      ...value,
    }));
    return { devices: rules.length === 0 ? {} : { rules } };
  },
  wanted: ({ devices }) =>
    (devices?.rules ?? []).map(({ tenant, prefix: name, ...value }, at) => ({
      tenant,
      name,
      value,
      path: ['devices', 'rules', at],
    })),
};
