import { z } from 'zod';
import { queueName } from '../../../admin/ops/queues/record.js';
import { hasOtherDeadLetterTopic, OWN_DEAD_LETTERS, queueKeys } from '../../../broker/config/queues.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { type Fields, type Kind, tenantKeys } from './setup.js';
import { tenantName } from './tenants.js';

/** Queues of several tenants may have one name. Their keys are then `TENANT/NAME`. */
function splitKey(key: string): { readonly name: string; readonly tenant: string | undefined } {
  const at = key.lastIndexOf('/');
  return { name: key.slice(at + 1), tenant: at < 1 ? undefined : key.slice(0, at) };
}

export const queueSections = {
  queues: z
    .map(
      z
        .string()
        .refine(
          key => queueName.safeParse(splitKey(key).name).success,
          'must be named by a letter or digit, and up to 63 letters, digits, _, - and .',
        ),
      z
        .strictObject({ tenant: tenantName.optional(), ...queueKeys })
        .refine(hasOtherDeadLetterTopic, OWN_DEAD_LETTERS),
    )
    .superRefine((queues, context) => {
      for (const [key, { tenant }] of queues)
        if (tenant !== undefined && tenant !== (splitKey(key).tenant ?? tenant))
          context.addIssue({
            code: 'custom',
            path: [key, 'tenant'],
            message: 'differs from the tenant in the key',
          });
    })
    .optional(),
};

export const QUEUES: Kind<z.output<z.ZodObject<typeof queueSections>>> = {
  name: 'queue',
  section: 'queues',
  write(entries) {
    const byName = Map.groupBy(entries, ({ name }) => name);
    const pairs = entries.map(({ tenant, name, value }): [string, Fields] =>
      byName.get(name)!.length === 1
        ? [name, { ...tenantKeys(tenant), ...value }]
        : [`${tenant}/${name}`, value],
    );
    return { queues: new Map(pairs) };
  },
  wanted: ({ queues = new Map() }) =>
    Array.from(queues, ([key, { tenant: stated = DEFAULT_TENANT, ...value }]) => {
      const { name, tenant = stated } = splitKey(key);
      return { tenant, name, value, path: ['queues', key] };
    }),
};
