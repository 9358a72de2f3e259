/** Counts what the deletion of a tenant removes (deletion.ts), and what other settings would cost it. */

import { FOREVER_SECONDS } from '../../../broker/config/limits.js';
import { type Policy, revokesAgreement } from '../../../broker/mqtt/policy/policy.js';
import { RULE_LIST } from '../../../broker/records/access.js';
import { BRIDGE } from '../../../broker/records/definitions.js';
import { readRecord } from '../../../broker/records/records.js';
import type { TenantRecord } from '../../../broker/records/tenants.js';
import { CAPPED_LIMITS, NO_SETTINGS } from '../../../broker/tenants/settings.js';
import { holdsAnything, RESOURCES, type Resource, usageOf } from '../../../broker/tenants/tenants.js';
import { amountText, unitOf } from '../../../common/base/units.js';
import type { Client } from '../../../common/clients/clients.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { DEAD_LETTERS_ID_PREFIX } from '../../../common/contract/dead-letters.js';
import { QUEUE_ID_PREFIX } from '../../../common/contract/queues.js';
import { countText, deletes, type Effect, namesText } from '../../control/consequences.js';
import { NAMES_MAX } from '../../control/finding.js';
import { type Change, eachAlone } from '../../control/setting.js';
import { dateNow, known } from '../archive/commands.js';
import { archiveFeature } from '../archive/feature.js';
import { countMessages } from '../archive/queries.js';
import { DATE_MAX } from '../archive/schemas.js';
import { walk } from '../clients/walk.js';
import { recordsOf } from './deletion.js';
import { QUOTA_LABELS } from './quota-labels.js';
import { evictionsOf, expiriesOf, RELIEVED_QUOTAS } from './session-ends.js';
import type { TenantSources } from './setting.js';

type TenantChange = Change<TenantRecord>;

/** The reported usage may be two seconds old, so it excuses idle tenants from the count only in a larger set of changes. */
const ALWAYS_COUNTED_MAX = 16;
/** These limits refuse a CONNECT or a topic, and disconnect nobody. */
const REFUSING_LIMITS = [...CAPPED_LIMITS, 'clientIdBytesMax', 'willBytesMax'] as const;

export function forecastTenants(
  sources: TenantSources,
  changes: readonly TenantChange[],
  isThorough: boolean,
) {
  const isIdle = (tenant: string) =>
    changes.length > ALWAYS_COUNTED_MAX && !holdsAnything(sources.usage.ofCluster(tenant));
  return eachAlone<TenantRecord>(async change => {
    if (change.isDeletion) return deletionOf(sources, change);
    return isIdle(change.tenant) ? [] : tighteningOf(sources, change, isThorough);
  })(changes, isThorough);
}

const total = (all: readonly Client[], key: 'queuedMessages' | 'queuedBytes' | 'subscriptionCount') =>
  all.reduce((sum, one) => sum + one[key], 0);
const examplesOf = (all: readonly Client[]) => all.slice(0, NAMES_MAX).map(({ clientId }) => clientId);

/** Returns a tenant's clients, and apart from them the broker's own sessions. The walk's time bounds their number. */
async function clientsOf({ clients }: TenantSources, tenant: string) {
  const [all, own]: [Client[], Client[]] = [[], []];
  const isComplete = await walk(
    page => clients.list({ ...page, tenant }),
    one => (one.clientId.startsWith(BRIDGE_ID_PREFIX) ? own : all).push(one),
  );
  return {
    all,
    own,
    isComplete,
    stored: all.filter(one => one.persistent),
    connected: all.filter(one => one.connected),
  };
}

function lockOut(subject: string, clients: readonly Client[], isComplete: boolean, verb: string): Effect {
  const [count, examples] = [clients.length, examplesOf(clients)];
  const text = `${verb} ${countText('connectedClients', count, isComplete)} of the ${subject}${namesText({ examples })}.`;
  return { kind: 'locks-out', what: 'connectedClients', subject, count, isComplete, examples, text };
}

async function deletionOf(sources: TenantSources, { tenant, title }: TenantChange): Promise<Effect[]> {
  const { records, clients, context } = sources;
  const { own, stored, connected, isComplete } = await clientsOf(sources, tenant);
  const queued = (what: string, isWanted: (id: string) => boolean, details?: { isComplete: boolean }) => {
    const sessions = own.filter(one => isWanted(one.clientId));
    return deletes(title, what, total(sessions, 'queuedMessages'), details);
  };
  const messages = async (kind: 'retained' | 'delayed', countMin = 0) => {
    let count = 0;
    const isComplete = await walk<unknown>(
      page => clients[kind]({ ...page, tenant, ignoresDenials: true, payloadBytesMax: 0 }),
      () => count++,
    );
    return deletes(title, `${kind}Messages`, Math.max(count, countMin), { isComplete });
  };
  const archive = context.use(archiveFeature);
  const range = { fromMs: 0, toMs: DATE_MAX, ...known(archive, tenant) };
  const archived = await countMessages(archive.service, context, range, new AbortController().signal);
  const contents = recordsOf(sources, tenant);
  const named = (what: string, names: string[]) => deletes(title, what, names.length, { names });
  const rules = contents.lists.flatMap(
    key => readRecord(RULE_LIST, records.stored.get(key)?.text)?.rules ?? [],
  );
  // A bridge that is not durable has its backlog in memory.
  const hasAllBacklogs = contents.bridges.every(
    name => records.get(BRIDGE, name)?.settings.durable !== false,
  );
  return [
    {
      ...deletes(title, 'tenants', 1),
      text: `Deletes the ${title} with its settings and the history of its devices.`,
    },
    deletes(title, 'storedSessions', stored.length, { isComplete, examples: examplesOf(stored) }),
    deletes(title, 'queuedMessages', total(stored, 'queuedMessages'), { isComplete }),
    // The list lacks the topics that begin with $, and the usage is up to two seconds old.
    await messages('retained', usageOf(sources.usage.ofCluster(tenant)).retainedMessages),
    await messages('delayed'),
    deletes(title, 'archivedMessages', archived.messages, { isComplete: archived.isComplete }),
    named('bridgesAndSinks', contents.bridges),
    queued('backlogMessages', id => !id.includes('/', BRIDGE_ID_PREFIX.length), {
      isComplete: hasAllBacklogs,
    }),
    named('jobQueues', contents.queues),
    queued('jobs', id => id.startsWith(QUEUE_ID_PREFIX)),
    queued('deadLetters', id => id.startsWith(DEAD_LETTERS_ID_PREFIX)),
    deletes(title, 'users', contents.users.length),
    deletes(title, 'accessRules', rules.length),
    deletes(title, 'overdueRules', contents.overdueRules.length),
    deletes(title, 'bans', contents.bans.length),
    named('apiKeys', contents.apiKeys),
    lockOut(title, connected, isComplete, 'Disconnects'),
  ];
}

/** Returns the limits and features that are in force before and after a change. */
export function policiesOf({ context: { config } }: TenantSources, { before, after }: TenantChange) {
  return [before ?? NO_SETTINGS, after!].map(({ limits, features }) => ({
    limits: { sessionExpirySecondsMax: FOREVER_SECONDS, ...config.limits, ...limits },
    features: { ...config.features, ...features },
  })) as unknown as [Policy, Policy];
}

async function tighteningOf(
  sources: TenantSources,
  change: TenantChange,
  isThorough: boolean,
): Promise<Effect[]> {
  const { tenant, title, before, after } = change;
  const [old, next] = policiesOf(sources, change);
  const quotaOf = (resource: Resource) => after!.quotas[`${resource}Max`] ?? Infinity;
  const lowered = RESOURCES.filter(one => quotaOf(one) < (before?.quotas[`${one}Max`] ?? Infinity));
  const isSuspended = after!.state === 'suspended' && before?.state !== 'suspended';
  const hitsAll = isSuspended || REFUSING_LIMITS.some(key => next.limits[key] < old.limits[key]);
  const versions = [3, 4, 5].filter(
    version => isThorough && (hitsAll || revokesAgreement(old, next, version)),
  );
  const expiryMax = next.limits.sessionExpirySecondsMax;
  const shortens = expiryMax < old.limits.sessionExpirySecondsMax;
  if (lowered.length + versions.length === 0 && !shortens) return [];

  const { all, stored, connected, isComplete } = await clientsOf(sources, tenant);
  const usage = { ...usageOf(sources.usage.ofCluster(tenant)) };
  Object.assign(usage, {
    connections: connected.length,
    persistentSessions: stored.length,
    subscriptions: total(all, 'subscriptionCount'),
  });
  usage.queuedBytes = Math.max(total(stored, 'queuedBytes'), usage.queuedBytes);
  const sessions = {
    clients: sources.clients,
    tenant,
    title,
    stored,
    isComplete,
    nowMs: dateNow(sources.context),
  };
  const evictions = RELIEVED_QUOTAS.filter(one => lowered.includes(one)).map(one =>
    evictionsOf(sessions, one, usage[one], quotaOf(one)),
  );
  const exceeded = lowered
    .filter(one => usage[one] > quotaOf(one))
    .map((what): Effect => {
      const [used, quota] = [usage[what], quotaOf(what)].map(one => amountText(one, unitOf(`${what}Max`)));
      const text = `The ${title} uses ${used} of the quota "${QUOTA_LABELS[`${what}Max`]}" (quotas.${what}Max), so a quota of ${quota} turns its clients away or holds them up.`;
      return { kind: 'locks-out', what, subject: title, text };
    });
  const hit = connected.filter(({ connection }) => versions.includes(connection?.protocolVersion ?? 0));
  return [
    ...(shortens ? expiriesOf(sessions, expiryMax, isThorough) : []),
    ...(await Promise.all(evictions)).flat(),
    ...exceeded,
    lockOut(
      title,
      hit,
      isComplete || versions.length === 0,
      isSuspended ? 'Disconnects and refuses' : 'Disconnects or restricts',
    ),
  ];
}
