import { z } from 'zod';
import { call } from '../../api/io/client.js';
import { NO_VERSION } from '../../base/no-version.js';
import { quote } from '../../clients/words.js';
import { OVERDUE_RULES_MAX, overdueRule, TENANT_OVERDUE_RULES_MAX } from '../../config/devices.js';
import { detailsOf, IN_CONFIGURATION, type Kind, ofTenant, tenantKeys } from './setup.js';

const PATH = '/api/v1/overdue-rules';

export const overdueSections = {
  devices: z.strictObject({ rules: z.array(overdueRule).optional() }).optional(),
};

type Rule = { readonly prefix: string } & ({ readonly periodSeconds: number } | { readonly exempt: true });

function entryOf({ tenant, prefix, periodSeconds }: z.output<typeof overdueRule>) {
  const value: Rule = periodSeconds === undefined ? { prefix, exempt: true } : { prefix, periodSeconds };
  return { title: `overdue rule for the prefix ${quote(prefix)}${ofTenant(tenant)}`, tenant, value };
}

export const OVERDUE_RULES: Kind<Rule, z.output<z.ZodObject<typeof overdueSections>>> = {
  limits: { noun: 'overdue rules', countMax: OVERDUE_RULES_MAX, tenantCountMax: TENANT_OVERDUE_RULES_MAX },
  read: async ({ port, tenant: only }) => ({
    entries: (await call(port, `GET ${PATH}`, { tenant: only })).items.map(row => ({
      ...entryOf(row),
      version: row.version,
      obstacle: row.source === 'file' ? IN_CONFIGURATION : undefined,
    })),
    async compare({ tenant, value: body }, stored) {
      // The node refuses a new prefix with a wildcard, unless it knows such a client id.
      if (stored === undefined && /[*#+%]/.test(body.prefix))
        await call(port, `PUT ${PATH}`, { tenant, body, dryRun: true });
      const details = detailsOf(stored?.value ?? { prefix: body.prefix }, body);
      const ifMatch = stored?.version ?? NO_VERSION;
      return details.length === 0
        ? undefined
        : { details, make: () => call(port, `PUT ${PATH}`, { tenant, body, ifMatch }) };
    },
    prune: ({ tenant, value: { prefix }, version }) => ({
      make: () => call(port, `DELETE ${PATH}`, { tenant, prefix, ifMatch: version }),
    }),
  }),
  write(entries) {
    const rules = entries.map(({ tenant, value: { prefix, ...period } }) => ({
      ...tenantKeys(tenant),
      ...(prefix && { prefix }),
      ...period,
    }));
    return { devices: rules.length === 0 ? {} : { rules } };
  },
  wanted: ({ devices }) =>
    (devices?.rules ?? []).map((rule, at) => ({ ...entryOf(rule), path: ['devices', 'rules', at] })),
};
