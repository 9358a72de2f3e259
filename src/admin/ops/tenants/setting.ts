/** Defines a tenant's stored settings. Their deletion takes all the tenant's data with it. */
import { z } from 'zod';
import { tenantError } from '../../../broker/records/access.js';
import { RecordsError } from '../../../broker/records/records.js';
import { TENANT, type TenantRecord } from '../../../broker/records/tenants.js';
import type { UsageExchange } from '../../../broker/tenants/exchange.js';
import {
  changeSettings,
  NO_SETTINGS,
  SECTIONS,
  SETTINGS,
  type Settings,
} from '../../../broker/tenants/settings.js';
import { usageOf } from '../../../broker/tenants/tenants.js';
import type { Data } from '../../../common/base/data.js';
import { ClientsError } from '../../../common/clients/clients.js';
import { counted, quote } from '../../../common/clients/words.js';
import type { FeatureContext } from '../../control/control.js';
import type { Change, Setting } from '../../control/setting.js';
import { eraseTenant } from '../archive/commands.js';
import { archiveFeature } from '../archive/feature.js';
import { type DeletionSources, deleteTenant } from './deletion.js';
import { forecastTenants, policiesOf } from './forecast.js';
import { changesOf } from './schemas.js';
import { shortenExpiries } from './session-ends.js';

export interface TenantSources extends DeletionSources {
  readonly context: FeatureContext;
  readonly usage: Pick<UsageExchange, 'tenants' | 'ofCluster'>;
}

/** A request waits this long for a deletion or for shorter expiries. The work then goes on without it. */
const DELETION_WAIT_MS = 8_000;

const KEPT_EXPIRY =
  'some offline sessions have kept their longer expiry; to try again, lower the limit a little more';

export const tenantValue = z.strictObject({
  suspended: z.boolean().optional().describe('True disconnects and refuses its clients, and keeps its data.'),
  quotas: changesOf('quotas'),
  limits: changesOf('limits'),
  features: changesOf('features'),
});

/** @throws RecordsError. */
export function changed(base: Settings, changes: unknown): Settings {
  const settings = changeSettings(base, changes);
  if (typeof settings === 'string') throw new RecordsError('invalid', settings);
  return settings;
}

export function tenantSetting(sources: TenantSources): Setting<TenantRecord, Data<typeof tenantValue>> {
  const { records, timers, context } = sources;
  /** The deletions that this node runs. Each resolves to its failure, or to an empty text. */
  const running = new Map<string, Promise<string>>();
  const nowMs = () => Math.round(context.env.clock.wallMs());
  return {
    records,
    record: TENANT,
    noun: 'tenants',
    schema: tenantValue,
    idOf: ({ tenant }) => tenant,
    keyOf: ({ name }) => ({ tenant: name, name: '' }),
    titleOf: ({ tenant }) => `tenant ${quote(tenant)}`,
    exported: ownSections,
    resolve({ suspended, ...sections }, { tenant: name, before, warnings }) {
      if (before?.state === 'deleting')
        throw new RecordsError('conflict', 'the tenant is being deleted; delete it again to finish that');
      if (before === undefined && tenantError(name)) warnings.push(`Note that ${tenantError(name)}.`);
      const state = (suspended ?? before?.state === 'suspended') ? 'suspended' : 'active';
      return { ...changed(NO_SETTINGS, sections), name, state, changedAtMs: nowMs() };
    },
    remains: ({ tenant: name, before }) =>
      before?.state === 'deleting'
        ? before
        : { ...NO_SETTINGS, name, state: 'deleting', changedAtMs: nowMs() },
    forecast: (changes, isThorough) => forecastTenants(sources, changes, isThorough),
    async finish(change) {
      const { tenant, isDeletion } = change;
      if (!isDeletion) return void (await applyExpiry(sources, change));
      const run = () => runDeletion(sources, tenant).finally(() => running.delete(tenant));
      const failure = await timers.inTime(running.getOrInsertComputed(tenant, run), DELETION_WAIT_MS);
      if (failure)
        throw new RecordsError('unavailable', `the deletion has stopped, and must be repeated: ${failure}`);
      if (failure !== undefined) return { deleted: true };
      const { persistentSessions, retainedMessages } = usageOf(sources.usage.ofCluster(tenant));
      const remaining = `${counted(persistentSessions, 'stored session')} and ${counted(retainedMessages, 'retained message')}`;
      return { deleted: false, remaining };
    },
  };
}

/** A connected client gets a lower limit when it reconnects. The offline sessions get it here. */
async function applyExpiry(sources: TenantSources, change: Change<TenantRecord>): Promise<void> {
  const { tenant, warnings } = change;
  const [old, next] = policiesOf(sources, change).map(({ limits }) => limits.sessionExpirySecondsMax);
  if (next! >= old!) return;
  const outcome = shortenExpiries(sources.clients, tenant, next!, change.after!.changedAtMs)
    .catch((err: unknown) => void sources.context.env.log.warn({ tenant, err }, KEPT_EXPIRY))
    .then(failures => (failures === 0 ? [] : [`Note that ${KEPT_EXPIRY}.`]));
  const late = ['The offline sessions are still getting their shorter expiry.'];
  warnings.push(...((await sources.timers.inTime(outcome, DELETION_WAIT_MS)) ?? late));
}

/** Returns the sections that have settings, with the keys in the order in which they are declared. */
function ownSections(settings: Settings) {
  const sections = SECTIONS.map(section => {
    const own: Readonly<Record<string, unknown>> = settings[section];
    return [
      section,
      Object.keys(SETTINGS[section]).flatMap(key => (key in own ? [[key, own[key]]] : [])),
    ] as const;
  });
  return Object.fromEntries(
    sections.flatMap(([name, own]) => (own.length > 0 ? [[name, Object.fromEntries(own)]] : [])),
  );
}

async function runDeletion(sources: TenantSources, tenant: string): Promise<string> {
  const { use, env } = sources.context;
  try {
    await eraseTenant(use(archiveFeature), tenant);
    await deleteTenant(sources, tenant);
    return '';
  } catch (err) {
    const isExpected = err instanceof ClientsError || err instanceof RecordsError;
    env.log[isExpected ? 'warn' : 'error']({ tenant, err }, 'the deletion of a tenant has stopped');
    return (err as Error).message;
  }
}
