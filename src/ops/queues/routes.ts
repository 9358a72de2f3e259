import { z } from 'zod';
import { model, version } from '../../base/data.js';
import { WHEN_FULL } from '../../base/queue-limits.js';
import { queueKeys } from '../../config/queues.js';
import { QUEUE_COUNTS, QUEUE_STATES, WORKER_PROBLEMS } from '../../contract/queues.js';
import { ok, type Response } from '../../control/response.js';
import { NO_CONTENT, route } from '../../control/route.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import { versionOf } from '../../records/versions.js';
import { declareQueue, deleteQueue, getQueue, type QueueSources } from './commands.js';
import { QUEUE, queueName } from './record.js';
import { type QueueRow, reportQueues } from './report.js';

const depth = z
  .object({ messages: z.number(), bytes: z.number(), dropped: z.number() })
  .describe(
    'The stored jobs, including those in flight, and the jobs that were refused because the queue was full.',
  );

const limit = z.number().optional().describe('Absent if the queue has no such limit.');

const queue = model('Queue', {
  tenant: z.string(),
  name: z.string(),
  source: z.enum(['file', 'api']),
  filter: z.string(),
  messagesMax: limit,
  bytesMax: limit,
  whenFull: z.enum(WHEN_FULL),
  ageSecondsMax: limit,
  attemptsMax: z.number(),
  ackTimeoutSeconds: z.number(),
  inflightMax: z.number(),
  deadLetterTopic: z.string(),
  version,
  node: z.string().optional().describe('The node that runs the queue.'),
  state: z.enum(QUEUE_STATES),
  problem: z.string().optional(),
  members: z.number(),
  workerProblem: z
    .enum(WORKER_PROBLEMS)
    .optional()
    .describe('Jobs have waited five minutes without a member, or the members fail every job.'),
  inflight: z.number().describe('The jobs that members have been sent and have not acknowledged yet.'),
  depth: depth.optional(),
  oldest: z
    .object({
      topic: z.string(),
      publishedAtMs: z.number(),
      isUnwanted: z.boolean().describe('True if there are members, and none of them can take the job.'),
    })
    .optional(),
  counts: z
    .record(z.enum(QUEUE_COUNTS), z.number())
    .describe('The events since the queue started on its present node.'),
});

const withVersion = (row: QueueRow) => ({
  ...row,
  version: versionOf(QUEUE, row.source === 'api' ? row : undefined),
});

function shown(response: Response<QueueRow>): Response<ReturnType<typeof withVersion>> {
  return 'error' in response.body
    ? { status: response.status, body: response.body }
    : ok(withVersion(response.body));
}

export function queueRoutes(sources: QueueSources) {
  const one = {
    path: '/api/v1/queues/:name',
    scope: 'tenant',
    params: z.object({ name: queueName }),
  } as const;
  return [
    route({
      method: 'GET',
      path: '/api/v1/queues',
      summary: 'List the queues with their depth and their oldest job',
      role: 'viewer',
      scope: 'tenant',
      response: z.object({
        items: z.array(queue),
        leftovers: z
          .array(z.object({ tenant: z.string(), name: z.string(), depth }))
          .describe('The jobs of queues that were removed from the configuration.'),
        missing: z.array(z.string()).describe('The names of the nodes that did not answer.'),
      }),
      handle: async ({ tenant }) => {
        const report = await reportQueues(sources, tenant);
        return ok({ ...report, items: report.items.map(withVersion) });
      },
    }),
    route({
      ...one,
      method: 'GET',
      summary: 'Show a queue',
      role: 'viewer',
      response: queue,
      handle: ({ params: { name }, tenant = DEFAULT_TENANT }) =>
        getQueue(sources, { tenant, name }).then(shown),
    }),
    route({
      ...one,
      method: 'PUT',
      summary: 'Declare a queue, or replace its settings',
      role: 'administrator',
      body: z.strictObject(queueKeys),
      response: queue,
      isVersioned: true,
      handle: ({ params: { name }, body, tenant = DEFAULT_TENANT, ifMatch }) =>
        declareQueue(sources, { tenant, name }, () => body, ifMatch).then(shown),
    }),
    route({
      ...one,
      method: 'DELETE',
      summary: 'Delete a queue with its jobs',
      role: 'administrator',
      isVersioned: true,
      handle: async ({ params: { name }, tenant = DEFAULT_TENANT, ifMatch }) =>
        (await deleteQueue(sources, { tenant, name }, ifMatch)) ?? NO_CONTENT,
    }),
  ];
}
