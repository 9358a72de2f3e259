/**
 * Decides how long a queue may grow. The store, Explain, the log, the alarms and the check of the configuration all ask
 * `queuePolicyOf`. Replicas apply their logs with it, so a change of its results needs a new range version.
 */
import type { QueueLimits } from './queue-limits.js';

/** The keys of `limits` that concern queues, with their defaults resolved (config/queue-settings.ts). */
export interface QueueSettings extends QueueLimits {
  /** Without it, connected sessions have no budget. */
  readonly connectedQueuesBytesMax?: number;
  /** Without these two settings, only the broker's own queues grow into free disk space. */
  readonly backlogAwaySecondsMax?: number;
  readonly backlogWhileConnected?: boolean;
}

/** A queue is that of a clean session, or that of a stored session whose client is connected or away. */
export type QueueKind = 'clean' | 'connected' | 'away';

export interface QueuePolicy {
  /** The queue always holds this much. */
  readonly limits: QueueLimits;
  /** Beyond that, it shares this many bytes with the node's other connected sessions. */
  readonly budgetBytes: number;
  /** The queue also grows into free disk space, until its client has been away this long. With 0, it never does. */
  readonly growthSeconds: number;
  /** True if the full queue drops its oldest messages. Otherwise it refuses new ones, unless `limits.waitsWhenFull`. */
  readonly displaces: boolean;
}

const NOTHING: QueueLimits = { queueMessagesMax: 0, queueBytesMax: 0, queueDropPolicy: 'newest' };

/** `own` has the limits of the queue's tenant, bridge or job queue, which replace all settings of the node. */
export function queuePolicyOf(node: QueueSettings, kind: QueueKind, own?: QueueLimits): QueuePolicy {
  const limits = own ?? node;
  const budgetBytes = own === undefined && kind !== 'away' ? (node.connectedQueuesBytesMax ?? 0) : 0;
  return {
    limits: kind === 'clean' && budgetBytes > 0 ? NOTHING : limits,
    budgetBytes,
    growthSeconds: growthSecondsOf(node, kind, own),
    displaces: budgetBytes === 0 && limits.queueDropPolicy === 'oldest',
  };
}

function growthSecondsOf(node: QueueSettings, kind: QueueKind, own: QueueLimits | undefined): number {
  if (kind === 'clean') return 0;
  if (own !== undefined) return own.mayGrow ? Number.POSITIVE_INFINITY : 0;
  // At its bound, such a queue would drop its whole backlog down to the limits.
  if (node.queueDropPolicy === 'oldest') return 0;
  if (kind === 'away') return node.backlogAwaySecondsMax ?? 0;
  return node.backlogWhileConnected ? Number.POSITIVE_INFINITY : 0;
}

/** Names what ends the growth of a queue. With `absence`, its client has been away for too long. */
export type QueueBound = 'limits' | 'budget' | 'disk' | 'absence' | 'quota';

/** Returns the bound of a queue whose client has been away for `awayMs`, if its tenant's quota has room. */
export function boundOf({ budgetBytes, growthSeconds }: QueuePolicy, awayMs: number): QueueBound {
  if (growthSeconds > 0) return awayMs < growthSeconds * 1000 ? 'disk' : 'absence';
  return budgetBytes > 0 ? 'budget' : 'limits';
}
