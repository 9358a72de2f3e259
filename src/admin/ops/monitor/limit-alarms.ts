/** Phrases the alarms `limits`, which comes before a cumulative limit is reached, and `limit-drops`, which comes afterwards. */

import { countedAmountOf } from '../../../broker/tenants/queue-quota.js';
import { quotaKey, type Settings } from '../../../broker/tenants/settings.js';
import { AMOUNT, AMOUNTS, STATISTIC, type Statistics } from '../../../broker/tenants/tenants.js';
import { clean, list } from '../../control/finding.js';
import type { Problem } from './alarm-kinds.js';

/** The use of a limit that data fills over time. */
export interface LimitReading {
  /** The key of the limit and its tenant, or its description. */
  readonly name: string;
  readonly used: number;
  readonly max: number;
}

const USED_SHARE_MAX = 0.8;

/** A limit of 0 turns a feature off, so it cannot fill. */
export function isNearlyFull({ used, max }: LimitReading): boolean {
  return max > 0 && used >= max * USED_SHARE_MAX;
}

export interface TenantReading {
  readonly tenant: string;
  readonly settings: Settings | undefined;
  readonly ofNode: Statistics;
  readonly ofCluster: Statistics;
}

const DELAYED_LIMITS = [
  ['delayedMessagesMax', STATISTIC.DELAYED_MESSAGES],
  ['delayedBytesMax', STATISTIC.DELAYED_BYTES],
] as const;

/** Returns the tenant's cumulative limits that count data stored on this node, so that not every node reports them. */
export function tenantLimits(
  { tenant, settings, ofNode, ofCluster }: TenantReading,
  node: { readonly [Key in (typeof DELAYED_LIMITS)[number][0]]?: number | undefined },
): LimitReading[] {
  const readings: LimitReading[] = [];
  const add = (key: string, at: number, max: number | undefined) => {
    if (max === undefined || !ofNode[at]) return;
    const used = countedAmountOf(ofCluster, at);
    readings.push({ name: `${key} of the tenant ${tenant}`, used, max });
  };
  for (const [at, amount] of AMOUNTS.entries())
    if (at !== AMOUNT.CONNECTIONS) add(quotaKey(amount), at, settings?.quotas[`${amount}Max`]);
  for (const [key, at] of DELAYED_LIMITS) add(`limits.${key}`, at, settings?.limits[key] ?? node[key]);
  return readings;
}

export function limitsProblem(nearlyFull: readonly LimitReading[]): Problem | undefined {
  if (nearlyFull.length === 0) return undefined;
  const uses = nearlyFull
    .toSorted((one, other) => other.used / other.max - one.used / one.max)
    .map(({ name, used, max }) => `${name} (${Math.floor((100 * used) / max)} % of ${max})`);
  return {
    what: clean(`These limits are nearly or fully used: ${list(uses)}.`),
    remedy: 'Raise them, or delete what is no longer needed. A limit that is reached refuses new data.',
  };
}

/** The reasons of `shoalmq_limit_drops_total` that a cumulative limit causes. */
const DROP_EFFECTS = {
  retain_limit:
    'Messages were not retained, and their topics lost their retained message (retainedMessagesMax or retainedBytesMax, in limits or quotas).',
  queue_quota: 'Stored sessions have missed messages (quotas.queuedBytesMax).',
  delayed_limit: 'Delayed messages were refused, because they have no room or have reached a limit.',
} as const;

type LimitDrop = keyof typeof DROP_EFFECTS;
export const CUMULATIVE_DROPS = Object.keys(DROP_EFFECTS) as LimitDrop[];

export function limitDropsProblem(
  reasons: readonly LimitDrop[],
  clientsOf: (reason: LimitDrop) => string,
): Problem | undefined {
  if (reasons.length === 0) return undefined;
  return {
    what: `A limit was reached within the last minute. ${reasons.map(reason => DROP_EFFECTS[reason] + clientsOf(reason)).join(' ')}`,
    remedy:
      'Raise the limit, or delete what is no longer needed. "shoalmq tenants" shows what each tenant holds.',
  };
}
