import { z } from 'zod';
import { DEAD_LETTER_TOPIC_PREFIX, type QueueSettings, queueKeys } from '../../../broker/config/queues.js';
import type { RecordKind } from '../../../broker/records/records.js';
import type { Queue, QueueName } from '../../../common/contract/queues.js';
import { declarationOf } from './settings.js';

/** Every publishing thread compares a topic with each queue of its tenant, and every node keeps all queues. */
export const TENANT_QUEUES_MAX = 100;
export const QUEUES_MAX = 1_000;

/** EMQX allows these names. Those of the configuration file are among them. */
export const queueName = z
  .string()
  .regex(/^[A-Za-z0-9][\w.-]{0,63}$/, 'must be a letter or digit, and up to 63 letters, digits, _, - and .');

const stored = z.object({ ...queueKeys, tenant: z.string().min(1), name: queueName });

export function queueOf({ tenant, name }: QueueName, settings: QueueSettings): Queue {
  const deadLetterTopic = settings.deadLetterTopic ?? DEAD_LETTER_TOPIC_PREFIX + name;
  return { ...settings, tenant, name, deadLetterTopic };
}

/** A queue that was declared by the API. Its id is `TENANT/NAME`. */
export const QUEUE: RecordKind<Queue> = {
  name: 'queue',
  versionedPart: declarationOf,
  read(json) {
    const { data } = stored.safeParse(json);
    return data && queueOf(data, data);
  },
};
