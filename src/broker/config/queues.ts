import { z } from 'zod';
import { JOB_ORDERS } from '../../common/base/job-orders.js';
import { WHEN_FULL } from '../../common/base/queue-limits.js';
import { PLAIN_ERRORS } from '../../common/base/schema-errors.js';
import {
  checkTopicName,
  isReserved,
  matches,
  PROTOCOL_TOPIC_LIMITS,
  parseFilter,
} from '../../common/topic/topic.js';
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
  order: choice(
    JOB_ORDERS,
    'none',
    'the jobs that keep their order: those with the same "publisher" (client id), those with the same "topic", or "none"',
  ),
  messagesMax: optionalWhole(
    1,
    10_000_000,
    'maximum number of jobs in the queue; by default, the queue grows while the disk has room',
  ),
  bytesMax: optionalWhole(
    1024,
    2 ** 36,
    'maximum total size of the jobs in the queue; by default, the queue grows while the disk has room',
  ),
  whenFull: choice(
    WHEN_FULL,
    'wait',
    'what the queue does when it is full. With "wait", publishers get no acknowledgement until there is room. With "refuse", it drops new jobs',
  ),
  ageSecondsMax: optionalWhole(
    1,
    0xffff_ffff,
    'age at which an unfinished job becomes a dead letter; by default, a job waits for any length of time',
  ),
  attemptsMax: whole(
    5,
    1,
    1_000_000,
    'number of failed attempts after which a job becomes a dead letter; an outage of all workers does not use them up',
  ),
  ackTimeoutSeconds: whole(30, 1, 86_400, 'time within which a worker must acknowledge a job'),
  inflightMax: optionalWhole(
    1,
    10_000,
    'maximum number of unacknowledged jobs per worker; by default 10, and up to 256 for a worker that finishes so many in 10 ms',
  ),
  deadLetterTopic: text
    .refine(isTopic, 'must be a topic without wildcards to which clients may publish')
    .optional()
    .describe(
      'topic on which the queue publishes the jobs that it gives up on; by default $dead-letters/queue/NAME',
    ),
};

export type QueueSettings = z.infer<z.ZodObject<typeof queueKeys>>;

/** The default `deadLetterTopic` is this prefix and the name of the queue. */
export const DEAD_LETTER_TOPIC_PREFIX = '$dead-letters/queue/';

export const OWN_DEAD_LETTERS = 'needs a deadLetterTopic that its filter does not match';

/** The default topic is always allowed, so that a queue may collect the dead letters of all other queues. */
export function hasOtherDeadLetterTopic({ filter, deadLetterTopic: topic }: QueueSettings): boolean {
  return topic === undefined || topic.startsWith(DEAD_LETTER_TOPIC_PREFIX) || !matches(filter, topic);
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
  const { issues = [] } = queues.safeParse(all, PLAIN_ERRORS).error ?? {};
  return issues.map(({ path, message }) => `queues.${path.join('.')} ${message}`);
}
