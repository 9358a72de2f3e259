/** The limits of one session's queue. Where a node or a tenant sets one of them, they hold for connected sessions too. */
export const QUEUE_LIMITS = ['queueMessagesMax', 'queueBytesMax', 'queueDropPolicy'] as const;

export interface QueueLimits {
  readonly queueMessagesMax: number;
  readonly queueBytesMax: number;
  readonly queueDropPolicy: 'newest' | 'oldest';
  /** True if the queue of a bridge or of jobs may exceed these limits while the disk has room. */
  readonly mayGrow?: boolean;
  /** True if publishers wait while such a queue is full. */
  readonly waitsWhenFull?: boolean;
}

export const WHEN_FULL = ['refuse', 'wait'] as const;
export type WhenFull = (typeof WHEN_FULL)[number];

export const OWN_MESSAGES_DEFAULT = 1_000_000;
export const OWN_BYTES_DEFAULT = 2 ** 30;

interface OwnSettings {
  readonly queueMessagesMax?: number | undefined;
  readonly queueBytesMax?: number | undefined;
  readonly queueDropPolicy?: QueueLimits['queueDropPolicy'];
  readonly whenFull?: WhenFull | undefined;
}

/** Returns the limits of one of the broker's own sessions. It may grow only if the operator has set none of them. */
export function ownLimits({
  queueMessagesMax,
  queueBytesMax,
  queueDropPolicy = 'newest',
  whenFull,
}: OwnSettings): QueueLimits {
  return {
    queueMessagesMax: queueMessagesMax ?? OWN_MESSAGES_DEFAULT,
    queueBytesMax: queueBytesMax ?? OWN_BYTES_DEFAULT,
    queueDropPolicy,
    mayGrow: (queueMessagesMax ?? queueBytesMax) === undefined && queueDropPolicy === 'newest',
    waitsWhenFull: whenFull === 'wait',
  };
}

/** A message `fits` within the limits of its queue, `displaces` the oldest message, or is `refused`. */
export type Admission = 'fits' | 'displaces' | 'refused';

/** Decides on a message of `bytes` for a queue in memory or in a store. Replicas of all releases must decide alike. */
export function admissionOf(
  limits: QueueLimits,
  queuedMessages: number,
  queuedBytes: number,
  bytes: number,
): Admission {
  if (queuedMessages < limits.queueMessagesMax && queuedBytes + bytes <= limits.queueBytesMax) return 'fits';
  const mayDisplace =
    limits.queueDropPolicy === 'oldest' && bytes <= limits.queueBytesMax && queuedMessages > 0;
  return mayDisplace ? 'displaces' : 'refused';
}
