import { z } from 'zod';
import { recordOf } from '../../../common/base/data.js';
import type { Env } from '../../../common/base/env.js';
import {
  type Clients,
  type MessageView,
  type NewMessage,
  type PublishResult,
  REQUEST_ITEMS_MAX,
} from '../../../common/clients/clients.js';
import { ok, refusal } from '../../control/response.js';
import { NO_CONTENT, route, scopeOf } from '../../control/route.js';
import { demand } from '../../ops/clients/checks.js';
import { PUBLISHING } from '../../ops/clients/message-routes.js';
import { refuseNodeTopic } from '../../ops/clients/node-topics.js';
import { CHANGING, VIEWING } from '../../ops/route-kinds.js';
import { timeText } from '../io/rfc3339.js';
import { flag, pageOf, paging, readPage } from './conventions.js';

const PAYLOAD_BYTES_MAX = 1024 * 1024;

const newMessage = z.object({
  topic: z.string(),
  payload: z.string(),
  payload_encoding: z.enum(['plain', 'base64']).default('plain'),
  qos: z.literal([0, 1, 2]).default(0),
  retain: z.boolean().default(false),
  clientid: z.unknown().optional().describe('EMQX has deprecated this field, and it has no effect.'),
  encoding: z
    .literal('plain')
    .optional()
    .describe('Programs for EMQX 4 send this. Base64 needs payload_encoding.'),
  properties: z
    .object({
      payload_format_indicator: flag,
      message_expiry_interval: z.int().min(0),
      response_topic: z.string(),
      correlation_data: z.string(),
      content_type: z.string(),
      user_properties: recordOf(z.string(), REQUEST_ITEMS_MAX),
    })
    .partial()
    .default({}),
});

const outcome = z.union([
  z.object({ id: z.string() }),
  z.object({ reason_code: z.number(), message: z.string() }),
]);

const FAILURES = {
  'no-subscribers': { status: 202, body: { reason_code: 0x10, message: 'no_matching_subscribers' } },
  refused: { status: 503, body: { reason_code: 0x97, message: 'quota_exceeded' } },
  failed: { status: 503, body: { reason_code: 0x83, message: 'failed_to_dispatch' } },
} as const;

export function emqxPublishRoutes(clients: Clients, env: Pick<Env, 'random'>) {
  // Messages have no ids, so a random one stands in for EMQX's.
  const newId = () => Array.from({ length: 4 }, () => hex(env.random.u32(), 8)).join('');
  const responseOf = (result: PublishResult) =>
    result === 'published' || result === 'delayed'
      ? { status: 200, body: { id: newId() } }
      : FAILURES[result];
  return [
    route({
      ...PUBLISHING,
      path: '/api/v5/publish',
      summary: 'Publish a message, as EMQX does',
      body: newMessage,
      response: outcome,
      handle: ({ body, ...request }) =>
        clients
          .publish({ ...scopeOf(request), messages: [messageOf(body)] })
          .then(([result]) => responseOf(result!)),
    }),
    route({
      ...PUBLISHING,
      path: '/api/v5/publish/bulk',
      summary: 'Publish several messages, as EMQX does',
      body: z.array(newMessage).max(REQUEST_ITEMS_MAX),
      response: z.array(outcome),
      handle: ({ body, ...request }) =>
        clients.publish({ ...scopeOf(request), messages: body.map(messageOf) }).then(results => {
          const responses = results.map(responseOf);
          return {
            status: Math.max(200, ...responses.map(one => one.status)),
            body: responses.map(one => one.body),
          };
        }),
    }),
  ];
}

function messageOf({
  topic,
  payload,
  payload_encoding,
  qos,
  retain,
  properties,
}: z.infer<typeof newMessage>): NewMessage {
  const { correlation_data: correlation, user_properties: user } = properties;
  return {
    topic,
    payloadBase64: payload_encoding === 'base64' ? payload : Buffer.from(payload).toString('base64'),
    qos,
    retain,
    properties: {
      payloadFormatIndicator: properties.payload_format_indicator,
      messageExpiryInterval: properties.message_expiry_interval,
      responseTopic: properties.response_topic,
      contentType: properties.content_type,
      correlationDataBase64: correlation && Buffer.from(correlation).toString('base64'),
      userProperties: user && Object.entries(user),
    },
  };
}

const retained = z.object({
  msgid: z.string(),
  topic: z.string(),
  qos: z.number(),
  publish_at: z.string(),
  from_clientid: z.string().describe('Always empty, because the publisher is not stored.'),
  from_username: z.string().describe('Always empty.'),
});

export function emqxRetainerRoutes(clients: Clients) {
  const one = {
    path: '/api/v5/mqtt/retainer/message/:topic',
    params: z.object({ topic: z.string() }),
  } as const;
  return [
    route({
      ...VIEWING,
      path: '/api/v5/mqtt/retainer/messages',
      summary: 'List retained messages, as EMQX does',
      query: z.object({ ...paging, topic: z.string().optional().describe('A topic filter.') }),
      response: pageOf(retained),
      handle: ({ query, ...request }) =>
        refuseNodeTopic(request.caller, query.topic) ??
        readPage(
          query,
          page => clients.retained({ ...page, ...scopeOf(request), filter: query.topic, payloadBytesMax: 0 }),
          rowOf,
        ),
    }),
    route({
      ...CHANGING,
      method: 'DELETE',
      path: '/api/v5/mqtt/retainer/messages',
      summary: 'Delete all retained messages, as EMQX does',
      handle: request => clients.deleteRetained({ ...scopeOf(request), filter: '#' }).then(() => NO_CONTENT),
    }),
    route({
      ...VIEWING,
      ...one,
      summary: 'Read a retained message, as EMQX does',
      response: retained.extend({
        payload: z.string().optional().describe('In Base64, and absent above 1 MiB.'),
      }),
      handle: ({ params, ...request }) =>
        refuseNodeTopic(request.caller, params.topic) ??
        clients.getRetained({ ...params, ...scopeOf(request) }).then(message => {
          const payload = message.payloadBytes > PAYLOAD_BYTES_MAX ? undefined : message.payloadBase64;
          return ok({ ...rowOf(message), payload });
        }),
    }),
    route({
      ...CHANGING,
      ...one,
      method: 'DELETE',
      summary: 'Delete a retained message, as EMQX does',
      async handle({ params: { topic }, ...request }) {
        demand(!/[+#]/.test(topic), 'the topic must not contain a wildcard');
        const deleted = await clients.deleteRetained({ ...scopeOf(request), filter: topic });
        return deleted > 0 ? NO_CONTENT : refusal(404, 'this topic has no retained message');
      },
    }),
  ];
}

/** The id derives from the time and the topic, so it stays the same until the message is replaced. */
function rowOf({ topic, qos, publishedAtMs }: MessageView): z.infer<typeof retained> {
  const topicHash = Buffer.from(topic).reduce(
    (hash, byte) => Math.imul(hash ^ byte, FNV_PRIME) >>> 0,
    FNV_OFFSET,
  );
  const msgid = hex(Math.floor(publishedAtMs), 24) + hex(topicHash, 8);
  return { msgid, topic, qos, publish_at: timeText(publishedAtMs), from_clientid: '', from_username: '' };
}

const FNV_OFFSET = 0x811c9dc5;
const FNV_PRIME = 0x01000193;

function hex(value: number, digits: number): string {
  return value.toString(16).toUpperCase().padStart(digits, '0');
}
