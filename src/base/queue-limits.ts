/** The limits of one session's queue. Where a node or a tenant sets one of them, they hold for connected sessions too. */
export const QUEUE_LIMITS = ['queueMessagesMax', 'queueBytesMax', 'queueDropPolicy'] as const;

export interface QueueLimits {
  readonly queueMessagesMax: number;
  readonly queueBytesMax: number;
  readonly queueDropPolicy: 'newest' | 'oldest';
}

/**
 * A message `fits` within the limits of its queue. Beyond them it is `allowed` or `over-budget` if the queue has an
 * allowance, and otherwise it `displaces` the oldest message or is `refused`.
 */
export type Admission = 'fits' | 'allowed' | 'over-budget' | 'displaces' | 'refused';

/** Decides on a message of `bytes` for a queue in memory or in a store. Replicas of all releases must decide alike. */
export function admissionOf(
  limits: QueueLimits,
  queuedMessages: number,
  queuedBytes: number,
  bytes: number,
  allowanceBytes?: number,
): Admission {
  if (queuedMessages < limits.queueMessagesMax && queuedBytes + bytes <= limits.queueBytesMax) return 'fits';
  if (allowanceBytes !== undefined) return queuedBytes + bytes <= allowanceBytes ? 'allowed' : 'over-budget';
  const mayDisplace =
    limits.queueDropPolicy === 'oldest' && bytes <= limits.queueBytesMax && queuedMessages > 0;
  return mayDisplace ? 'displaces' : 'refused';
}
