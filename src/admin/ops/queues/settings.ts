/** The dashboard loads this file too. */
import type { QueueSettings } from '../../../broker/config/queues.js';
import type { Queue } from '../../../common/contract/queues.js';

/** Returns the settings that declare a queue as it is. */
export function declarationOf(queue: Queue): QueueSettings {
  return {
    filter: queue.filter,
    messagesMax: queue.messagesMax,
    bytesMax: queue.bytesMax,
    whenFull: queue.whenFull,
    ageSecondsMax: queue.ageSecondsMax,
    attemptsMax: queue.attemptsMax,
    ackTimeoutSeconds: queue.ackTimeoutSeconds,
    inflightMax: queue.inflightMax,
    deadLetterTopic: queue.deadLetterTopic,
  };
}
