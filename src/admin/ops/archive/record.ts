import { z } from 'zod';
import { archiveKeys } from '../../../broker/config/archive.js';
import type { Config } from '../../../broker/config/config.js';
import type { RecordKind } from '../../../broker/records/records.js';
import type { Data } from '../../../common/base/data.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import type { ArchiveSettings, TenantPlan } from '../../../integrations/archive/archive.js';

const stored = z.object({
  tenant: z.string(),
  /** The cluster time of the last change, by which a node shows that it has applied that change. */
  changedAtMs: z.number(),
  settings: z.object(archiveKeys).optional(),
  deletion: z.object({ beforeMs: z.number(), atMs: z.number() }).optional(),
  erasedAtMs: z.number().optional(),
});

export type ArchiveRecord = Data<typeof stored>;

/** The settings and deletions that were made through the API. The id is the tenant. The record outlasts its tenant. */
export const ARCHIVE: RecordKind<ArchiveRecord> = {
  name: 'archive',
  versionedPart: ({ settings }) => settings,
  read: json => stored.safeParse(json).data,
};

/** Returns the settings of the tenants that the configuration file names. */
export function settingsInFile({ archive }: Config): Map<string, ArchiveSettings> {
  const own: Config['archive']['tenants'] =
    archive.filters.length === 0 ? [] : [{ tenant: DEFAULT_TENANT, filters: archive.filters }];
  return new Map(
    [...own, ...archive.tenants].map(({ tenant, filters, keepDays, bytesMax }) => [
      tenant,
      { filters, keepDays: keepDays ?? archive.keepDays, bytesMax: bytesMax ?? archive.bytesMax },
    ]),
  );
}

/** Combines the records with the file, whose settings hide the stored ones. A tenant that is being deleted keeps no file. */
export function plansOf(
  records: Iterable<ArchiveRecord>,
  inFile: ReadonlyMap<string, ArchiveSettings>,
  deleting: Iterable<string>,
  unconfirmed: Iterable<string>,
): TenantPlan[] {
  const plans = new Map<string, TenantPlan>();
  for (const record of records) plans.set(record.tenant, record);
  for (const [tenant, settings] of inFile) plans.set(tenant, { ...plans.get(tenant), tenant, settings });
  for (const tenant of unconfirmed) plans.set(tenant, { ...plans.get(tenant), tenant, isUnconfirmed: true });
  for (const tenant of deleting) plans.set(tenant, { tenant, erasedAtMs: Number.MAX_SAFE_INTEGER });
  return [...plans.values()];
}
