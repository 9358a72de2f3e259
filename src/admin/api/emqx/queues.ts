import { z } from 'zod';
import { queueKeys } from '../../../broker/config/queues.js';
import { RecordsError } from '../../../broker/records/records.js';
import type { Queue } from '../../../common/contract/queues.js';
import { ok } from '../../control/response.js';
import { NO_CONTENT, route } from '../../control/route.js';
import { change, LimitError, wish } from '../../control/setting.js';
import { getQueue, noSuchQueue, type QueueSources, queueSetting } from '../../ops/queues/commands.js';
import { queueName } from '../../ops/queues/record.js';
import { reportQueues } from '../../ops/queues/report.js';
import { CHANGING, VIEWING } from '../../ops/route-kinds.js';
import { tenantOf } from './conventions.js';

/** The paths of EMQX 6 for queues. Queues that keep only the last value of a key do not exist here. */

const SECONDS = { ms: 0.001, s: 1, m: 60, h: 3_600, d: 86_400 };
const BYTES = { B: 1, KB: 2 ** 10, MB: 2 ** 20, GB: 2 ** 30 };

/** Reads a number, or a text such as `7d`, and rounds it up. A bare number has the first unit. */
function amount(units: Readonly<Record<string, number>>) {
  const pattern = new RegExp(`^(\\d+)(${Object.keys(units).join('|')})$`);
  const text = z.string().regex(pattern, `must be a number with one of ${Object.keys(units).join(', ')}`);
  return z.union([z.number(), text]).transform(value => {
    const [, number = value, unit = Object.keys(units)[0]!] = pattern.exec(String(value)) ?? [];
    return Math.ceil(Number(number) * units[unit]!);
  });
}

const NO_LIMIT = 'infinity';
const unlimited = z.literal(NO_LIMIT).transform(() => undefined);
const limit = z.union([z.number(), z.literal(NO_LIMIT)]);

const settings = z.object({
  is_lastvalue: z.literal(false, 'must be false, because a queue keeps every message').optional(),
  dispatch_strategy: z.string().optional().describe('It is ignored, because jobs go to the members in turn.'),
  data_retention_period: z
    .union([unlimited, amount(SECONDS).pipe(queueKeys.ageSecondsMax.unwrap())])
    .optional(),
  limits: z
    .object({
      max_shard_message_count: z.union([unlimited, queueKeys.messagesMax.unwrap()]).optional(),
      max_shard_message_bytes: z
        .union([unlimited, amount(BYTES).pipe(queueKeys.bytesMax.unwrap())])
        .optional(),
    })
    .optional(),
});

const row = z.object({
  name: z.string(),
  topic_filter: z.string(),
  is_lastvalue: z.boolean(),
  dispatch_strategy: z.string(),
  data_retention_period: limit.describe('In milliseconds.'),
  limits: z.object({ max_shard_message_count: limit, max_shard_message_bytes: limit }),
});

export function emqxQueueRoutes(sources: QueueSources) {
  const setting = queueSetting(sources);
  const one = { ...CHANGING, path: '/api/v5/queue/:name', params: z.object({ name: queueName }) } as const;
  return [
    route({
      ...VIEWING,
      path: '/api/v5/queues',
      summary: 'List queues, as EMQX does',
      response: z.object({ data: z.array(row), meta: z.object({ hasnext: z.boolean() }) }),
      handle: async request => {
        const { items } = await reportQueues(sources, tenantOf(request), false);
        return ok({ data: items.map(rowOf), meta: { hasnext: false } });
      },
    }),
    route({
      ...CHANGING,
      path: '/api/v5/queues',
      summary: 'Declare a queue, as EMQX does',
      body: settings.extend({ name: queueName, topic_filter: queueKeys.filter }),
      response: row,
      handle: async ({ body, tenant }) => {
        const key = { tenant: tenantOf({ tenant }), name: body.name };
        const creation = wish(setting, key, present => {
          if (present !== undefined) throw new RecordsError('conflict', 'the queue exists already');
          return settingsOf({ filter: body.topic_filter }, body);
        });
        try {
          return ok(rowOf((await change([creation])).after as Queue));
        } catch (error) {
          const isLimit = error instanceof LimitError;
          if (!isLimit && !(error instanceof RecordsError && error.kind === 'conflict')) throw error;
          const code = isLimit ? 'MAX_QUEUE_COUNT_REACHED' : 'ALREADY_EXISTS';
          return { status: 400, body: { error: error.message, code } };
        }
      },
    }),
    route({
      ...one,
      ...VIEWING,
      summary: 'Show a queue, as EMQX does',
      response: row,
      handle: async request =>
        ok(rowOf(await getQueue(sources, { ...request.params, tenant: tenantOf(request) }))),
    }),
    route({
      ...one,
      method: 'PUT',
      summary: 'Change a queue, as EMQX does',
      body: settings,
      response: row,
      handle: async request => {
        const name = { ...request.params, tenant: tenantOf(request) };
        const edit = wish(setting, name, present => {
          if (present === undefined) throw noSuchQueue(name);
          return settingsOf(present, request.body);
        });
        return ok(rowOf((await change([edit])).after as Queue));
      },
    }),
    route({
      ...one,
      method: 'DELETE',
      summary: 'Delete a queue, as EMQX does',
      handle: async request =>
        change([wish(setting, { ...request.params, tenant: tenantOf(request) })]).then(() => NO_CONTENT),
    }),
  ];
}

/** The limits that a request leaves out get their defaults. The settings that EMQX lacks stay as they are. */
function settingsOf(
  present: Pick<Queue, 'filter'>,
  { data_retention_period, limits }: z.infer<typeof settings>,
) {
  return z.object(queueKeys).parse({
    ...present,
    ageSecondsMax: data_retention_period,
    messagesMax: limits?.max_shard_message_count,
    bytesMax: limits?.max_shard_message_bytes,
  });
}

function rowOf({ name, filter, ageSecondsMax, messagesMax, bytesMax }: Queue): z.infer<typeof row> {
  return {
    name,
    topic_filter: filter,
    is_lastvalue: false,
    dispatch_strategy: 'round_robin',
    data_retention_period: ageSecondsMax === undefined ? NO_LIMIT : ageSecondsMax * 1_000,
    limits: {
      max_shard_message_count: messagesMax ?? NO_LIMIT,
      max_shard_message_bytes: bytesMax ?? NO_LIMIT,
    },
  };
}
