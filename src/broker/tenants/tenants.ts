/**
 * Component `tenants` defines the settings and quotas of a tenant, and shares a quota among the threads of a cluster.
 *
 * | file | purpose |
 * | --- | --- |
 * | tenants.ts | the resources, and the figures in which threads and nodes report their usage |
 * | settings.ts | the limits, features and quotas that a tenant can have, and their validation |
 * | queue-quota.ts | what counts against the quota of queued bytes, and the room that it leaves for backlogs |
 * | shared-rate.ts | token buckets, and one thread's share of a rate |
 * | admissions.ts | what the mqtt threads of a node have admitted, in shared memory |
 * | exchange.ts | the main thread's sums, and the reports between threads and nodes |
 *
 * The settings are a record (records/tenants.ts), and mqtt/tenants/ enforces them.
 *
 * **No thread asks for permission.** Each mqtt thread decides alone, from the admissions of its node and from the latest
 * sum of everybody else's usage. Threads and stores report changed figures to their main thread, which sends the node's sum to the
 * other nodes, and tells each mqtt thread the sum of all other sources. Every figure is an integer that can be added,
 * so one sum serves any number of sources. Stored data is reported by the leader of its range, and so counts once.
 *
 * Invariants
 * - A report holds absolute figures, so a repeated report changes nothing.
 * - A thread or node that has ended counts no more. Each side of a partition therefore has the whole quota.
 * - A tenant whose figures do not change causes no reports.
 * - An amount exceeds its quota only by what other nodes admit while their reports are under way, and by one for
 *   each further thread that admits at the same instant.
 */
import type { Shortage } from '../../common/contract/shortages.js';

/** The resources that a tenant holds. */
export const AMOUNTS = [
  'connections',
  'persistentSessions',
  'subscriptions',
  'queuedBytes',
  'retainedMessages',
  'retainedBytes',
] as const;

/** The resources that a tenant uses per second. */
export const RATES = [
  'connectsPerSecond',
  'messagesInPerSecond',
  'bytesInPerSecond',
  'messagesOutPerSecond',
  'bytesOutPerSecond',
] as const;

export const RESOURCES = [...AMOUNTS, ...RATES] as const;

export type Resource = (typeof RESOURCES)[number];
export type Usage = Readonly<Record<Resource, number>>;

/** The positions in {@link AMOUNTS}, and in {@link Statistics}. */
export const AMOUNT = {
  CONNECTIONS: 0,
  PERSISTENT_SESSIONS: 1,
  SUBSCRIPTIONS: 2,
  QUEUED_BYTES: 3,
  RETAINED_MESSAGES: 4,
  RETAINED_BYTES: 5,
} as const;

/** The positions in {@link RATES}. */
export const RATE = { CONNECTS: 0, MESSAGES_IN: 1, BYTES_IN: 2, MESSAGES_OUT: 3, BYTES_OUT: 4 } as const;

/** The positions in {@link Statistics} after the amounts. Five of them begin a block with one figure for each rate. */
export const STATISTIC = {
  /** The usage in the last second. */
  PER_SECOND: 6,
  /** The usage since the thread started. */
  TOTAL: 11,
  /** The connections, subscriptions and messages that a quota has refused since the thread started. */
  REFUSALS: 16,
  /** The messages that wait in persistent sessions. No quota limits their number. */
  QUEUED_MESSAGES: 17,
  /** These three are the fields of `Demand` (shared-rate.ts). They are 0 for a rate without a quota. */
  ACTIVE: 18,
  THROTTLED: 23,
  UNTHROTTLED_USAGE: 28,
  /** The queued bytes by which the queues of connected clients, and all other queues, have grown beyond their limits. */
  GROWN_CONNECTED: 33,
  GROWN_OTHERS: 34,
  /** The queued bytes that are dead letters. */
  LETTER_BYTES: 35,
  /** The delayed messages that wait. */
  DELAYED_MESSAGES: 36,
  DELAYED_BYTES: 37,
  /** The stored sessions and subscriptions that belong to bridges, sinks and queues. */
  OWN_SESSIONS: 38,
  OWN_SUBSCRIPTIONS: 39,
} as const;

export const STATISTICS_LENGTH = 40;

/** The usage of one tenant by one source, or a sum of sources. Zeros at the end are left out. */
export type Statistics = readonly number[];

export type UsageRow = readonly [tenant: string, figures: Statistics];

export type QuotaShortage = Shortage & { readonly tenant: string };

export interface UsageReport {
  /** The tenants whose figures have changed. */
  readonly rows: readonly UsageRow[];
  /** True if the sender's earlier reports no longer count. */
  readonly isFirst: boolean;
  /** The quotas that were short in the last second, and for which the stores may end abandoned sessions. */
  readonly shortages?: readonly QuotaShortage[] | undefined;
}

/** A thread reports the totals of the tenants that it has forgotten under this name, which no tenant has. */
export const OTHER_TENANTS = '';

export const NO_STATISTICS: Statistics = [];

/** Returns `one + factor × other`. */
export function addStatistics(one: Statistics, other: Statistics, factor = 1): Statistics {
  const sum: number[] = [];
  for (let at = 0; at < one.length || at < other.length; at++)
    sum.push((one[at] ?? 0) + factor * (other[at] ?? 0));
  return trimStatistics(sum);
}

/** Returns a copy without the zeros at the end. */
export function trimStatistics(statistics: Statistics): Statistics {
  return statistics.slice(0, statistics.findLastIndex(statistic => statistic !== 0) + 1);
}

export function areSameStatistics(one: Statistics, other: Statistics): boolean {
  if (one === other) return true;
  return one.length === other.length && one.every((statistic, at) => statistic === other[at]);
}

/** Returns one figure without the broker's own sessions and their subscriptions, which are no clients of the tenant. */
export function figureOf(statistics: Statistics, at: number): number {
  const figure = statistics[at] ?? 0;
  if (at === AMOUNT.PERSISTENT_SESSIONS) return figure - (statistics[STATISTIC.OWN_SESSIONS] ?? 0);
  return at === AMOUNT.SUBSCRIPTIONS ? figure - (statistics[STATISTIC.OWN_SUBSCRIPTIONS] ?? 0) : figure;
}

export function usageOf(statistics: Statistics): Usage {
  return Object.fromEntries(RESOURCES.map((resource, at) => [resource, figureOf(statistics, at)])) as Usage;
}

/** Returns whether a tenant has a connection or stored data. */
export function holdsAnything(statistics: Statistics): boolean {
  return statistics.some((statistic, at) => at < AMOUNTS.length && statistic > 0);
}
