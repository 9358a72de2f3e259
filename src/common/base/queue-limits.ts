/** The settings of one session's queue, which a node and a tenant may have. */
export const QUEUE_LIMITS = ['queueMessagesMax', 'queueBytesMax', 'queueDropPolicy'] as const;

/** The flags of `QueueLimits.strictLimits`. */
export const STRICT = { MESSAGES: 1, BYTES: 2, BOTH: 3 } as const;

/** A queue always holds `queueMessagesMax` and `queueBytesMax`. base/queue-policy.ts decides whether it may grow beyond. */
export interface QueueLimits {
  readonly queueMessagesMax: number;
  readonly queueBytesMax: number;
  readonly queueDropPolicy: 'newest' | 'oldest';
  /**
   * Names the limits that the operator has set, which the queue never exceeds. Ranges below version 15 lack it: a session
   * with limits of its own then exceeds both or neither, as `mayGrow` says.
   */
  readonly strictLimits?: number | undefined;
  /** True if the queue of a bridge or of jobs may exceed both limits while the disk has room. */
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

/** Returns the limits of one of the broker's own sessions. */
export function ownLimits(settings: OwnSettings): QueueLimits {
  const { queueMessagesMax, queueBytesMax, queueDropPolicy = 'newest', whenFull } = settings;
  const strictLimits = strictLimitsOf(settings);
  const mayGrow = strictLimits === 0 && queueDropPolicy === 'newest';
  return {
    queueMessagesMax: queueMessagesMax ?? OWN_MESSAGES_DEFAULT,
    queueBytesMax: queueBytesMax ?? OWN_BYTES_DEFAULT,
    queueDropPolicy,
    ...(!mayGrow && strictLimits !== STRICT.BOTH && { strictLimits }),
    mayGrow,
    waitsWhenFull: whenFull === 'wait',
  };
}

/** Returns the flags of STRICT for the limits that are set. */
export function strictLimitsOf({ queueMessagesMax, queueBytesMax }: OwnSettings): number {
  return (
    (queueMessagesMax === undefined ? 0 : STRICT.MESSAGES) | (queueBytesMax === undefined ? 0 : STRICT.BYTES)
  );
}

/** Returns true if a further message of `bytes` would take a queue beyond a limit that the operator has set. */
export function exceedsStrictLimit(
  { strictLimits = 0, queueMessagesMax, queueBytesMax }: QueueLimits,
  queuedMessages: number,
  queuedBytes: number,
  bytes: number,
): boolean {
  return (
    ((strictLimits & STRICT.MESSAGES) !== 0 && queuedMessages >= queueMessagesMax) ||
    ((strictLimits & STRICT.BYTES) !== 0 && queuedBytes + bytes > queueBytesMax)
  );
}

/** Returns the limits of a queue that can grow no further. It keeps the size to which it has grown. */
export function fullSizeOf(limits: QueueLimits, queuedMessages: number, queuedBytes: number): QueueLimits {
  const { strictLimits = STRICT.BOTH, queueMessagesMax, queueBytesMax, queueDropPolicy } = limits;
  return {
    queueMessagesMax: Math.max(queueMessagesMax, strictLimits & STRICT.MESSAGES ? 0 : queuedMessages),
    queueBytesMax: Math.max(queueBytesMax, strictLimits & STRICT.BYTES ? 0 : queuedBytes),
    queueDropPolicy,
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
