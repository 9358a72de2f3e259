/** Names what a node can run short of, and says when a session counts as offline for long, or as abandoned. */

// Replicas apply their logs with these two times, so a change needs a new storage format.

/** Sessions that have been offline for this long together get only a part of the queues' room on the disk. */
export const LONG_OFFLINE_MS = 3_600_000;
/** A session that has been offline for this long is abandoned, and may be evicted to relieve a shortage. */
export const ABANDONED_MS = 7 * 86_400_000;

/** Commands and the metric name a shortage by its position. */
export const SHORTAGES = ['disk', 'memory', 'persistentSessions', 'subscriptions', 'queuedBytes'] as const;
export type ShortageKind = (typeof SHORTAGES)[number];

export interface Shortage {
  readonly kind: ShortageKind;
  /** The tenant whose quota is short. Without one, the shortage is the node's. */
  readonly tenant?: string | undefined;
  /** The bytes, sessions or subscriptions that should be freed. */
  readonly amount: number;
  /** If all abandoned sessions together hold less than this, ending them would not help. */
  readonly amountMin: number;
}

export function isQuota(kind: ShortageKind): boolean {
  return kind !== 'disk' && kind !== 'memory';
}

/** Returns the words for what is short, such as "the disk". */
export function shortageText(kind: ShortageKind): string {
  return isQuota(kind) ? `the tenant's quotas.${kind}Max` : `the ${kind}`;
}

/** A store sends this for the alarm `offline-sessions`, in each second in which it has something to report. */
export interface OfflineReport {
  /** The disk space of the sessions that have been offline for long, if their queues stop growing. */
  readonly full?: { readonly usedBytes: number; readonly bytesMax: number } | undefined;
  /** The number of sessions that were evicted in this second, and the last of them. */
  readonly evicted?: Eviction | undefined;
  readonly busy?: BusyTopic | undefined;
}

/** A topic whose messages a store writes for many abandoned sessions. Other stores may have further ones. */
export interface BusyTopic {
  readonly tenant: string;
  readonly topic: string;
  readonly sessions: number;
}

export interface Eviction {
  readonly count: number;
  readonly kind: ShortageKind;
  readonly tenant: string;
  readonly clientId: string;
}
