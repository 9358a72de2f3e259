import { z } from 'zod';
import { WHEN_FULL } from '../base/queue-limits.js';
import { checkTopicName, isReserved, matches, PROTOCOL_TOPIC_LIMITS, parseFilter } from '../topic/topic.js';
import { choice, optionalWhole, text, whole } from './values.js';

/** Declares the keys inside `queues`, which the API takes too. docs/queues.md explains them. */

const isFilter = (filter: string) =>
  parseFilter(filter, PROTOCOL_TOPIC_LIMITS).kind === 'plain' && !/^\$(SYS|queue)(\/|$)/.test(filter);
const isTopic = (topic: string) =>
  checkTopicName(topic, PROTOCOL_TOPIC_LIMITS).kind !== 'invalid' && !isReserved(topic);

export const queueKeys = {
  filter: text
    .refine(isFilter, 'must be a valid topic filter, and not begin with $share, $queue or $SYS')
    .describe(
      'topic filter for the messages that the queue collects; NAME is a lower-case name of your choice',
    ),
  messagesMax: optionalWhole(
    1,
    10_000_000,
    'maximum number of jobs in the queue. By default, the queue can always hold a million jobs or 1 GiB, and grows further while the disk has room. Setting this key or bytesMax stops that growth',
  ),
  bytesMax: optionalWhole(
    1024,
    2 ** 36,
    'maximum total size of the jobs in the queue. By default, the queue can always hold 1 GiB or a million jobs, and grows further while the disk has room. Setting this key or messagesMax stops that growth',
  ),
  whenFull: choice(
    WHEN_FULL,
    'refuse',
    'what the queue does when it is full. With "refuse", the queue drops new jobs. With "wait", the broker does not acknowledge a new job until the queue has room, so the publisher has to wait (backpressure)',
  ),
  ageSecondsMax: whole(604_800, 1, 0xffff_ffff, 'age at which an unfinished job becomes a dead letter'),
  attemptsMax: optionalWhole(
    1,
    1_000_000,
    'number of failed attempts after which a job becomes a dead letter; by default 5',
  ),
  ackTimeoutSeconds: whole(30, 1, 86_400, 'time within which a worker must acknowledge a job'),
  inflightMax: whole(10, 1, 10_000, 'maximum number of unacknowledged jobs per worker'),
  deadLetterTopic: text
    .refine(isTopic, 'must be a topic without wildcards to which clients may publish')
    .optional()
    .describe(
      'topic on which the queue publishes the jobs that it gives up on; by default $dead-letters/queue/NAME',
    ),
};

export type QueueSettings = z.infer<z.ZodObject<typeof queueKeys>>;

export const OWN_DEAD_LETTERS = 'needs a deadLetterTopic that its filter does not match';

export function hasOtherDeadLetterTopic({ filter, deadLetterTopic }: QueueSettings): boolean {
  return deadLetterTopic === undefined || !matches(filter, deadLetterTopic);
}

const queue = z
  .strictObject({
    ...queueKeys,
    tenant: text.max(255).default('default').describe('tenant whose topics the queue collects'),
  })
  .refine(hasOtherDeadLetterTopic, OWN_DEAD_LETTERS);

export const queues = z.object({}).catchall(queue);

const QUEUES_MAX = 64;

/** Returns the faults of the queues that concern more than one key. */
export function queueErrors(all: object = {}): string[] {
  if (Object.keys(all).length > QUEUES_MAX)
    return [`there are more than ${QUEUES_MAX} queues; the API can declare further ones`];
  const { issues = [] } = queues.safeParse(all).error ?? {};
  return issues.map(
    ({ path, message }) => `queues.${path.join('.')} ${path.length > 1 ? 'is missing' : message}`,
  );
}
