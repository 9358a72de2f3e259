/** The dashboard loads this file too. */
import type { QueueSettings } from '../../../broker/config/queues.js';
import { counted, quote } from '../../../common/clients/words.js';
import type { BlockingKey, Queue } from '../../../common/contract/queues.js';

/** Returns the settings that declare a queue as it is. */
export function declarationOf(queue: Queue): QueueSettings {
  return {
    filter: queue.filter,
    order: queue.order,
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

export function blockingKeyText(order: Queue['order'], { key, cause, jobs }: BlockingKey): string {
  const owner = key === '' ? 'without a publisher' : `of the ${order} ${quote(key)}`;
  return cause === 'failed'
    ? `a failed job ${owner} holds back ${counted(jobs - 1, 'later job')}`
    : `${counted(jobs, 'job')} ${owner} keep idle workers from reaching other keys`;
}

/** Says what a worker may lack while none can take a job. */
export function unwantedRemedy({ filter }: Queue): string {
  return `Where access rules apply, give the workers the rule "allow subscribe ${filter}". A worker's filter must also match that topic, and it must accept a packet of that size.`;
}
