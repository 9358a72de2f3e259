import { z } from 'zod';
import { DEAD_LETTER_TOPIC_PREFIX, queueKeys } from '../../../broker/config/queues.js';
import { versionOf } from '../../../broker/records/versions.js';
import { model, version } from '../../../common/base/data.js';
import { JOB_ORDERS } from '../../../common/base/job-orders.js';
import { WHEN_FULL } from '../../../common/base/queue-limits.js';
import {
  BLOCK_CAUSES,
  QUEUE_COUNTS,
  QUEUE_STATES,
  WORKER_PROBLEMS,
} from '../../../common/contract/queues.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { ok } from '../../control/response.js';
import { type ApiRequest, route, scopeOf } from '../../control/route.js';
import { wish } from '../../control/setting.js';
import { settingRoute } from '../../control/setting-route.js';
import { TopicRights } from '../clients/topic-rights.js';
import { VIEWING } from '../route-kinds.js';
import { getQueue, type QueueSources, queueSetting } from './commands.js';
import { QUEUE, queueName } from './record.js';
import { type QueueRow, reportQueues, rowOf } from './report.js';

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
  order: z.enum(JOB_ORDERS),
  messagesMax: limit,
  bytesMax: limit,
  whenFull: z.enum(WHEN_FULL),
  ageSecondsMax: limit,
  attemptsMax: z.number(),
  ackTimeoutSeconds: z.number(),
  inflightMax: z.number().optional().describe("Absent if the limit follows each worker's speed."),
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
  blockingKey: z
    .object({
      key: z.string().describe('A client id or a topic. It is empty for the jobs without a publisher.'),
      cause: z.enum(BLOCK_CAUSES),
      topic: z.string().describe("The topic of the key's first job."),
      jobs: z.number().describe('The unfinished jobs of the key that the queue has seen.'),
    })
    .optional()
    .describe(
      'The key of an ordered queue whose first job has failed, or whose backlog hides the other keys.',
    ),
  counts: z
    .record(z.enum(QUEUE_COUNTS), z.number())
    .describe('The events since the queue started on its present node.'),
});

function viewOf(row: QueueRow, { records }: QueueSources, request: ApiRequest) {
  const ifReadable = <T extends { readonly topic: string }>(one: T | undefined) =>
    one && new TopicRights(records, scopeOf(request)).mayRead(one.topic) ? one : undefined;
  const version = versionOf(QUEUE, row.source === 'api' ? row : undefined);
  return { ...row, oldest: ifReadable(row.oldest), blockingKey: ifReadable(row.blockingKey), version };
}

export function queueRoutes(sources: QueueSources) {
  const setting = queueSetting(sources);
  const one = {
    path: '/api/v1/queues/:name',
    scope: 'tenant',
    params: z.object({ name: queueName }),
  } as const;
  return [
    route({
      ...VIEWING,
      path: '/api/v1/queues',
      summary: 'List the queues with their depth and their oldest job',
      response: z.object({
        items: z.array(queue),
        leftovers: z
          .array(z.object({ tenant: z.string(), name: z.string(), depth }))
          .describe('The jobs of queues that were removed from the configuration.'),
        missing: z.array(z.string()).describe('The names of the nodes that did not answer.'),
      }),
      handle: async request => {
        const report = await reportQueues(sources, request.tenant);
        return ok({ ...report, items: report.items.map(row => viewOf(row, sources, request)) });
      },
    }),
    route({
      ...VIEWING,
      ...one,
      summary: 'Show a queue',
      response: queue,
      async handle(request) {
        const { params, tenant = DEFAULT_TENANT } = request;
        return ok(viewOf(await getQueue(sources, { tenant, ...params }), sources, request));
      },
    }),
    settingRoute({
      ...one,
      setting,
      method: 'PUT',
      summary: 'Declare a queue, or replace its settings',
      body: z.strictObject(queueKeys),
      response: queue,
      wishes({ params, body, ...request }) {
        const topic = body.deadLetterTopic;
        if (topic !== undefined && topic !== DEAD_LETTER_TOPIC_PREFIX + params.name)
          new TopicRights(sources.records, scopeOf(request)).require({ action: 'publish', topic });
        return wish(setting, { tenant: request.tenant ?? DEFAULT_TENANT, ...params }, () => body);
      },
      async respond({ after, isDryRun }, request) {
        const row = isDryRun ? rowOf({ queue: after!, source: 'api' }, '') : await getQueue(sources, after!);
        return viewOf(row, sources, request);
      },
    }),
    settingRoute({
      ...one,
      setting,
      method: 'DELETE',
      summary: 'Delete a queue with its jobs',
      wishes: ({ params, tenant = DEFAULT_TENANT }) => wish(setting, { tenant, ...params }),
    }),
  ];
}
