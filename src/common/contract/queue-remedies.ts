/** Names the settings behind the bound of a queue, and the change that lifts it, for the log, the alarms and Explain. */
import { STRICT } from '../base/queue-limits.js';
import type { QueueBound, QueueSettings } from '../base/queue-policy.js';
import { BRIDGE_ID_PREFIX } from './bridges.js';
import { DEAD_LETTERS_ID_PREFIX } from './dead-letters.js';
import { QUEUE_ID_PREFIX } from './queues.js';

export interface BoundedQueue {
  readonly clientId: string;
  /** True if the queue has the limits of its listener, tenant, bridge or job queue. */
  readonly hasOwnLimits: boolean;
  /** The name of the client's listener, if that has set the limits. */
  readonly listener?: string | undefined;
  readonly node: QueueSettings;
}

export function limitKeysOf({ clientId, hasOwnLimits, listener, node }: BoundedQueue): string {
  if (clientId.startsWith(DEAD_LETTERS_ID_PREFIX)) return 'limits.deadLetterBytesMax';
  if (clientId.startsWith(QUEUE_ID_PREFIX)) return "the queue's messagesMax and bytesMax";
  if (clientId.startsWith(BRIDGE_ID_PREFIX)) return "the bridge's queueMessagesMax and queueBytesMax";
  const keys = 'limits.queueMessagesMax and limits.queueBytesMax';
  if (hasOwnLimits)
    return `${keys} in the settings of ${listener === undefined ? 'its tenant' : `the listener "${listener}"`}`;
  if (node.strictLimits === STRICT.MESSAGES) return 'limits.queueMessagesMax';
  return node.strictLimits === STRICT.BYTES ? 'limits.queueBytesMax' : keys;
}

const REMEDIES = {
  budget: 'raise limits.connectedQueuesBytesMax',
  disk: 'enlarge the disk',
  absence: 'raise limits.backlogAwaySecondsMax',
  quota: "raise the tenant's quotas.queuedBytesMax",
};

/** Returns a clause. */
export function remedyFor(bound: QueueBound, queue: BoundedQueue): string {
  if (bound !== 'limits') return REMEDIES[bound];
  const { clientId, hasOwnLimits, node } = queue;
  const raise = `raise ${limitKeysOf(queue)}`;
  if (clientId.startsWith(BRIDGE_ID_PREFIX)) return raise;
  if (hasOwnLimits) return `${raise} (an absent client must then connect once)`;
  const growsWhileConnected = node.backlogWhileConnected && node.connectedQueuesBytesMax;
  return !node.strictLimits && growsWhileConnected ? REMEDIES.absence : raise;
}
