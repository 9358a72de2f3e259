/**
 * Decides how long a queue may grow. The store, Explain, the log, the alarms and the check of the configuration all ask
 * `queuePolicyOf`. Replicas apply their logs with it, so a change of its results needs a new storage format.
 */
import { type QueueLimits, STRICT } from './queue-limits.js';

/** The keys of `limits` that concern queues, with their defaults resolved (config/queue-settings.ts). */
export interface QueueSettings extends QueueLimits {
  /** Without it, connected sessions have no budget. */
  readonly connectedQueuesBytesMax?: number;
  /** Without these two settings, only the broker's own queues grow into free disk space. */
  readonly backlogAwaySecondsMax?: number;
  readonly backlogWhileConnected?: boolean;
}

/** A queue is that of a clean session, of a stored session whose client is connected or away, or the broker's own. */
export type QueueKind = 'clean' | 'connected' | 'away' | 'own';

export interface QueuePolicy {
  /** The queue always holds this much, unless it is a clean session's within the budget. */
  readonly limits: QueueLimits;
  /** Beyond that, it shares this many bytes with the node's other connected sessions. */
  readonly budgetBytes: number;
  /** The queue also grows into free disk space, until its client has been away this long. With 0, it never does. */
  readonly growthSeconds: number;
  /** True if the full queue drops its oldest messages. Otherwise it refuses new ones, unless `limits.waitsWhenFull`. */
  readonly displaces: boolean;
}

/** `own` has the limits of the queue's tenant, bridge or job queue, which replace those of the node. */
export function queuePolicyOf(node: QueueSettings, kind: QueueKind, own?: QueueLimits): QueuePolicy {
  const limits = own ?? node;
  const dropsOldest = limits.queueDropPolicy === 'oldest';
  if (own !== undefined && (kind === 'own' || own.strictLimits === undefined)) {
    const mayGrow = own.strictLimits === undefined ? own.mayGrow : own.strictLimits !== STRICT.BOTH;
    const growthSeconds = mayGrow && kind !== 'clean' ? Number.POSITIVE_INFINITY : 0;
    return { limits, budgetBytes: 0, growthSeconds, displaces: dropsOldest };
  }
  const budgetBytes = kind === 'away' ? 0 : (node.connectedQueuesBytesMax ?? 0);
  // Below storage format 15, a queue that displaces messages cannot keep a size beyond its limits.
  const cannotDisplaceGrown = dropsOldest && limits.strictLimits === undefined;
  return {
    limits,
    budgetBytes,
    growthSeconds: cannotDisplaceGrown ? 0 : growthSecondsOf(node, kind),
    displaces: dropsOldest && !(cannotDisplaceGrown && budgetBytes > 0),
  };
}

function growthSecondsOf(node: QueueSettings, kind: QueueKind): number {
  if (kind === 'clean') return 0;
  if (kind === 'away') return node.backlogAwaySecondsMax ?? 0;
  return node.backlogWhileConnected ? Number.POSITIVE_INFINITY : 0;
}

/** Names what ends the growth of a queue. With `absence`, its client has been away for too long. */
export type QueueBound = 'limits' | 'budget' | 'disk' | 'absence' | 'quota';

/** Returns the bound of a queue whose client has been away for `awayMs`, apart from its strict limits and its tenant's quota. */
export function boundOf({ budgetBytes, growthSeconds }: QueuePolicy, awayMs: number): QueueBound {
  if (growthSeconds > 0) return awayMs < growthSeconds * 1000 ? 'disk' : 'absence';
  return budgetBytes > 0 ? 'budget' : 'limits';
}
