import { z } from 'zod';
import { type QueueSettings, queueKeys } from '../../config/queues.js';
import { ATTEMPTS_DEFAULT, limitsOfQueue, type Queue, type QueueName } from '../../contract/queues.js';
import type { RecordKind } from '../../records/records.js';
import { defaultDeadLetterTopic } from './settings.js';

/** EMQX allows these names. Those of the configuration file are among them. */
export const queueName = z
  .string()
  .regex(/^[A-Za-z0-9][\w.-]{0,63}$/, 'must be a letter or digit, and up to 63 letters, digits, _, - and .');

const stored = z.object({ ...queueKeys, tenant: z.string().min(1), name: queueName });

export function queueOf({ tenant, name }: QueueName, settings: QueueSettings): Queue {
  const deadLetterTopic = settings.deadLetterTopic ?? defaultDeadLetterTopic(name);
  return { ...settings, tenant, name, deadLetterTopic };
}

/** A queue as it is reported to users and other nodes, which expect a number for each limit. */
export type ShownQueue = Queue & Readonly<Record<'messagesMax' | 'bytesMax' | 'attemptsMax', number>>;

export function shown(queue: Queue): ShownQueue {
  const { queueMessagesMax: messagesMax, queueBytesMax: bytesMax } = limitsOfQueue(queue);
  return { ...queue, messagesMax, bytesMax, attemptsMax: queue.attemptsMax ?? ATTEMPTS_DEFAULT };
}

/** A queue that was declared by the API. Its id is `TENANT/NAME`. */
export const QUEUE: RecordKind<Queue> = {
  name: 'queue',
  read(json) {
    const { data } = stored.safeParse(json);
    return data && queueOf(data, data);
  },
};
