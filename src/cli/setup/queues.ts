import { z } from 'zod';
import { call } from '../../api/io/client.js';
import { NO_VERSION } from '../../base/no-version.js';
import { counted } from '../../clients/words.js';
import { withoutDefaults } from '../../config/defaults.js';
import {
  DEAD_LETTER_TOPIC_PREFIX,
  hasOtherDeadLetterTopic,
  OWN_DEAD_LETTERS,
  type QueueSettings,
  queueKeys,
} from '../../config/queues.js';
import { QUEUE_SOURCE_PREFIX } from '../../contract/dead-letters.js';
import { QUEUES_MAX, queueName, TENANT_QUEUES_MAX } from '../../ops/queues/record.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import {
  detailsOf,
  EntryError,
  type Fields,
  IN_CONFIGURATION,
  type Kind,
  ofTenant,
  tenantKeys,
} from './setup.js';
import { tenantName } from './tenants.js';

const PATH = '/api/v1/queues/:name';

/** Queues of several tenants may have one name. Their keys are then `TENANT/NAME`. */
function splitKey(key: string): { readonly name: string; readonly tenant: string | undefined } {
  const at = key.lastIndexOf('/');
  return { name: key.slice(at + 1), tenant: at < 1 ? undefined : key.slice(0, at) };
}

const queueSettings = z.object(queueKeys);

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

interface Queue {
  readonly name: string;
  readonly settings: Fields;
}

function entryOf(tenant: string, name: string, { deadLetterTopic, ...others }: QueueSettings) {
  const own = deadLetterTopic === DEAD_LETTER_TOPIC_PREFIX + name ? undefined : deadLetterTopic;
  const settings = withoutDefaults(queueSettings, { ...others, deadLetterTopic: own });
  return { title: `queue ${name}${ofTenant(tenant)}`, tenant, value: { name, settings } };
}

export const QUEUES: Kind<Queue, z.output<z.ZodObject<typeof queueSections>>> = {
  limits: { noun: 'queues', countMax: QUEUES_MAX, tenantCountMax: TENANT_QUEUES_MAX },
  async read({ port, tenant: only }) {
    const { items } = await call(port, 'GET /api/v1/queues', { tenant: only });
    return {
      entries: items.map(row => ({
        ...entryOf(row.tenant, row.name, row),
        version: row.version,
        obstacle: row.source === 'file' ? IN_CONFIGURATION : undefined,
      })),
      compare({ tenant, value: { name, settings } }, stored) {
        const before = stored?.value.settings ?? {};
        if (stored !== undefined && before.filter !== settings.filter)
          throw new EntryError('its filter cannot change; give the queue another name, or delete it first');
        const details = detailsOf(before, settings);
        const request = {
          tenant,
          name,
          body: settings as QueueSettings,
          ifMatch: stored?.version ?? NO_VERSION,
        };
        return details.length === 0 ? undefined : { details, make: () => call(port, `PUT ${PATH}`, request) };
      },
      async prune({ tenant, value: { name }, version }) {
        const jobs = items.find(row => row.tenant === tenant && row.name === name)!.depth?.messages;
        const sources = (await call(port, 'GET /api/v1/dead-letters', { tenant })).items;
        const letters = sources.find(({ source }) => source === QUEUE_SOURCE_PREFIX + name)?.messages ?? 0;
        const loss = `${jobs === undefined ? 'an unknown number of jobs' : counted(jobs, 'job')} and ${counted(letters, 'dead letter')}`;
        return {
          loss: jobs === 0 && letters === 0 ? undefined : loss,
          make: () => call(port, `DELETE ${PATH}`, { tenant, name, ifMatch: version }),
        };
      },
    };
  },
  write(entries) {
    const names = entries.map(({ value }) => value.name);
    const pairs = entries.map(({ tenant, value: { name, settings } }): [string, Fields] =>
      names.indexOf(name) === names.lastIndexOf(name)
        ? [name, { ...tenantKeys(tenant), ...settings }]
        : [`${tenant}/${name}`, settings],
    );
    return { queues: new Map(pairs) };
  },
  wanted: ({ queues = new Map() }) =>
    Array.from(queues, ([key, settings]) => {
      const { name, tenant = settings.tenant ?? DEFAULT_TENANT } = splitKey(key);
      return { ...entryOf(tenant, name, settings), path: ['queues', key] };
    }),
};
