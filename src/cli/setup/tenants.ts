import { z } from 'zod';
import { call, callPages } from '../../api/io/client.js';
import { contentsTexts, countTenant } from '../../api/tenant-contents.js';
import { NO_VERSION } from '../../base/no-version.js';
import { quote } from '../../clients/words.js';
import { tenantId } from '../../control/invoke.js';
import { changesOf } from '../../ops/tenants/schemas.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import { SECTIONS, SETTINGS, type Section } from '../../tenants/settings.js';
import { finishDeletion } from '../commands/tenants.js';
import { type Context, type Difference, detailsOf, EntryError, type Fields, type Kind } from './setup.js';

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

type File = z.output<z.ZodObject<typeof tenantSections>>;
type Sections = { readonly [Name in Section]?: Fields | undefined };

/** Returns the settings by keys such as `quotas.connectionsMax`, in the order in which they are declared. */
function flat(sections: Sections): Fields {
  const entries = SECTIONS.flatMap(section =>
    Object.keys(SETTINGS[section]).map(key => [`${section}.${key}`, sections[section]?.[key]]),
  );
  return Object.fromEntries(entries.filter(([, value]) => value !== undefined));
}

function nested(settings: Fields): Record<string, Record<string, never>> {
  const sections: Record<string, Record<string, never>> = {};
  for (const [path, value] of Object.entries(settings)) {
    const [section, key] = path.split('.') as [string, string];
    (sections[section] ??= {})[key] = value as never;
  }
  return sections;
}

const entryOf = (tenant: string, sections: Sections) => ({
  title: `tenant ${quote(tenant)}`,
  tenant,
  value: flat(sections),
});

function difference(
  { port }: Context,
  name: string,
  before: Fields,
  after: Fields,
  ifMatch: string,
): Difference {
  const body = nested({ ...Object.fromEntries(Object.keys(before).map(key => [key, null])), ...after });
  return {
    details: detailsOf(before, after),
    make: () => call(port, 'PUT /api/v1/tenants/:name', { name, body, ifMatch }),
  };
}

export const TENANTS: Kind<Fields, File> = {
  async read(context) {
    const { port, tenant } = context;
    const { items } = await callPages(port, 'GET /api/v1/tenants', { tenant });
    const deleting = new Set(items.filter(({ state }) => state === 'deleting').map(({ name }) => name));
    return {
      entries: items
        .filter(({ version }) => version !== NO_VERSION)
        .map(row => ({ ...entryOf(row.name, row), version: row.version })),
      compare({ tenant: name, value }, stored) {
        if (deleting.has(name))
          throw new EntryError('it is being deleted; finish that with "shoalmq tenants delete"');
        const found = difference(context, name, stored?.value ?? {}, value, stored?.version ?? NO_VERSION);
        return stored === undefined || found.details!.length > 0 ? found : undefined;
      },
      async prune({ tenant: name, value, version }, isInUse) {
        if (isInUse || name === DEFAULT_TENANT) {
          const found = difference(context, name, value, {}, version);
          return found.details!.length > 0 ? { ...found, action: 'change' } : undefined;
        }
        const contents = await countTenant((route, input) => call(port, route, input as never), name);
        return { loss: contentsTexts(contents).join(', '), make: () => finishDeletion(port, name, version) };
      },
    };
  },
  write: entries => ({ tenants: new Map(entries.map(({ tenant, value }) => [tenant, nested(value)])) }),
  wanted: ({ tenants = new Map() }) =>
    Array.from(tenants, ([name, sections]) => ({ ...entryOf(name, sections), path: ['tenants', name] })),
};
