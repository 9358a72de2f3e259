import { changeSettings, NO_SETTINGS, type Settings } from '../tenants/settings.js';
import type { RecordKind } from './records.js';

/** The clients of a tenant that is not active are disconnected and refused. */
export const TENANT_STATES = ['active', 'suspended', 'deleting'] as const;

export interface TenantRecord extends Settings {
  readonly name: string;
  readonly state: (typeof TENANT_STATES)[number];
  readonly changedAtMs: number;
}

/** The id of a tenant is its name. A tenant needs no record: without one it is active, and has no settings. */
export const TENANT: RecordKind<TenantRecord> = {
  name: 'tenant',
  versionedPart: ({ quotas, limits, features }) => ({ quotas, limits, features }),
  read(json) {
    const { name, state, changedAtMs } = json as TenantRecord;
    const settings = changeSettings(NO_SETTINGS, json, true);
    const isWhole = typeof name === 'string' && TENANT_STATES.includes(state) && Number.isFinite(changedAtMs);
    return isWhole && typeof settings !== 'string' ? { name, state, changedAtMs, ...settings } : undefined;
  },
};
