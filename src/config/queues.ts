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
    .describe('topics that the queue collects; NAME is any name in lower case'),
  messagesMax: optionalWhole(
    1,
    10_000_000,
    'jobs that the queue holds; by default 1000000, and more while the disk has room if no limit is set',
  ),
  bytesMax: optionalWhole(
    1024,
    2 ** 36,
    'bytes that the queue holds; by default 1 GiB, and more while the disk has room if no limit is set',
  ),
  whenFull: choice(
    WHEN_FULL,
    'refuse',
    'a full queue drops new jobs (refuse), or withholds the acknowledgements of its publishers (wait)',
  ),
  ageSecondsMax: whole(604_800, 1, 0xffff_ffff, 'age at which a job becomes a dead letter'),
  attemptsMax: optionalWhole(
    1,
    1_000_000,
    'failed attempts after which a job becomes a dead letter; by default 5, and an outage of all workers does not use them up',
  ),
  ackTimeoutSeconds: whole(30, 1, 86_400, 'time in which a member must acknowledge a job'),
  inflightMax: whole(10, 1, 10_000, 'unacknowledged jobs of one member'),
  deadLetterTopic: text
    .refine(isTopic, 'must be a topic without wildcards to which clients may publish')
    .optional()
    .describe('topic for the jobs that are given up; by default $dead-letters/queue/NAME'),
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
