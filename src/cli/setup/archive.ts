import { randomUUID } from 'node:crypto';
import { z } from 'zod';
import { call } from '../../api/io/client.js';
import { EVENTS_FILTER } from '../../base/event-names.js';
import { NO_VERSION } from '../../base/no-version.js';
import { counted, quote } from '../../clients/words.js';
import { archiveKeys } from '../../config/archive.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import {
  type Context,
  type Difference,
  detailsOf,
  EntryError,
  IN_CONFIGURATION,
  type Kind,
} from './setup.js';
import { tenantName } from './tenants.js';

const PATH = '/api/v1/archive';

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

/** A limit that is left out is that of the node's configuration. */
type Settings = Omit<z.output<typeof tenantSettings>, 'tenant'>;
type Limits = { readonly keepDays: number; readonly bytesMax: number };

function entryOf(tenant: string, { filters, keepDays, bytesMax }: Settings) {
  const value = {
    filters: [...new Set(filters)],
    ...(keepDays && { keepDays }),
    ...(bytesMax && { bytesMax }),
  };
  return { title: `archive of the tenant ${quote(tenant)}`, tenant, value };
}

/** A tenant without settings has the limits of the node's configuration. */
async function defaultsOf({ port }: Context): Promise<Limits> {
  const { keepDays, bytesMax } = (await call(port, `GET ${PATH}`, { tenant: randomUUID() })).items[0]!;
  return { keepDays, bytesMax };
}

/** Counts the messages that lower limits would delete. */
async function lossOf(
  { port, prune }: Context,
  tenant: string,
  before: Limits,
  { keepDays, bytesMax }: Limits,
) {
  if (keepDays >= before.keepDays && bytesMax >= before.bytesMax) return undefined;
  const { messages, isComplete } = await call(port, `GET ${PATH}/count`, { tenant, keepDays, bytesMax });
  if (messages === 0 && isComplete) return undefined;
  const loss = `${isComplete ? '' : 'at least '}${counted(messages, 'archived message')}`;
  if (!prune) throw new EntryError(`its lower limits would delete ${loss}; to accept that, add --prune`);
  return loss;
}

export const ARCHIVES: Kind<Settings, z.output<z.ZodObject<typeof archiveSections>>> = {
  async read(context) {
    const { port } = context;
    const [{ items }, defaults] = await Promise.all([
      call(port, `GET ${PATH}`, { tenant: context.tenant }),
      defaultsOf(context),
    ]);
    const rows = new Map(items.map(row => [row.tenant, row]));
    const own = (row: Limits, key: keyof Limits) => (row[key] === defaults[key] ? undefined : row[key]);
    const entries = items.map(row => ({
      ...entryOf(row.tenant, {
        filters: [...row.filters],
        keepDays: own(row, 'keepDays'),
        bytesMax: own(row, 'bytesMax'),
      }),
      version: row.version,
      obstacle: row.source === 'file' ? IN_CONFIGURATION : undefined,
    }));
    async function changeTo(tenant: string, value: Settings): Promise<Difference | undefined> {
      const row = rows.get(tenant);
      const { filters = [], keepDays, bytesMax } = { ...defaults, ...row };
      const body = { ...defaults, ...value } as Settings & Limits;
      const details = detailsOf({ filters, keepDays, bytesMax }, body);
      if (details.length === 0) return undefined;
      // The cluster refuses this filter until it has upgraded its format.
      if (body.filters.includes(EVENTS_FILTER))
        await call(port, `PUT ${PATH}`, { tenant, body, dryRun: true });
      const loss = row && (await lossOf(context, tenant, row, body));
      const accepted = loss === undefined ? body : { ...body, force: true };
      return {
        details,
        loss,
        make: () =>
          call(port, `PUT ${PATH}`, { tenant, body: accepted, ifMatch: row?.version ?? NO_VERSION }),
      };
    }
    return {
      // The API cannot delete these settings, so the defaults count as none.
      entries: entries.filter(({ value }) => value.filters.length > 0 || Object.keys(value).length > 1),
      compare: ({ tenant, value }) => changeTo(tenant, value),
      async prune({ tenant }) {
        const difference = await changeTo(tenant, { filters: [] });
        return difference && { ...difference, action: 'change' };
      },
    };
  },
  write: entries => ({
    archive:
      entries.length === 0 ? {} : { tenants: entries.map(({ tenant, value }) => ({ tenant, ...value })) },
  }),
  wanted({ archive: { filters, tenants = [], ...common } = {} }) {
    const own =
      filters === undefined
        ? []
        : [{ ...entryOf(DEFAULT_TENANT, { filters, ...common }), path: ['archive', 'filters'] }];
    return [
      ...own,
      ...tenants.map((one, at) => ({
        ...entryOf(one.tenant, { ...common, ...one }),
        path: ['archive', 'tenants', at],
      })),
    ];
  },
};
