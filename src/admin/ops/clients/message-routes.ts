import { z } from 'zod';
import {
  type Clients,
  type NewMessage,
  PUBLISH_BODY_BYTES_MAX,
  REQUEST_ITEMS_MAX,
} from '../../../common/clients/clients.js';
import {
  delayedMessage,
  message,
  preview,
  properties,
  publishResult,
  subscription,
  topicLevel,
} from '../../../common/clients/schemas.js';
import { DELAYED_PREFIX } from '../../../common/topic/delay.js';
import { clusterPageOf, paging } from '../../control/paging.js';
import { ok, refusal } from '../../control/response.js';
import { route, scopeOf } from '../../control/route.js';
import { CHANGING, VIEWING } from '../route-kinds.js';
import { refuseNodeTopic } from './node-topics.js';

export const PUBLISHING = {
  method: 'POST',
  role: 'publisher',
  scope: 'tenant',
  bodyBytesMax: PUBLISH_BODY_BYTES_MAX,
} as const;

const cursor = paging.cursor.describe(
  'Works for about a second, and returns the cursor of the next step if there is one. Begin with an empty cursor.',
);
const deletion = z.object({ deleted: z.number(), cursor: z.string().optional() });

export function messageRoutes(clients: Clients) {
  return [
    ...publishRoutes(clients),
    ...retainedRoutes(clients),
    ...staleRoutes(clients),
    ...delayedRoutes(clients),
  ];
}

const newMessage = z
  .strictObject({
    topic: z.string(),
    payload: z.string().optional().describe('The payload as text.'),
    payloadBase64: z.string().optional().describe('The payload as bytes.'),
    qos: z.number().optional(),
    retain: z.boolean().optional(),
    properties: properties.optional(),
  })
  // An absent payload is not taken as empty, because an empty retained message deletes.
  .refine(
    ({ payload, payloadBase64 }) => (payload === undefined) !== (payloadBase64 === undefined),
    'give either payload or payloadBase64',
  )
  .meta({ id: 'NewMessage' });

function messageOf({ payload, payloadBase64, ...rest }: z.infer<typeof newMessage>): NewMessage {
  return { ...rest, payloadBase64: payloadBase64 ?? Buffer.from(payload!).toString('base64') };
}

const FAILURES = {
  refused: "a subscriber's queue is full, a setting, quota or limit forbids it, or the store has no majority",
  failed: 'a thread or node was lost, or the disk is full',
} as const;

const NOT_DELAYED =
  'the message may not be stored: the disk has no room, limits.delayedMessagesMax, limits.delayedBytesMax or another ' +
  'setting forbids it, or the store has no majority';

function publishRoutes(clients: Clients) {
  return [
    route({
      ...PUBLISHING,
      path: '/api/v1/publish',
      summary: 'Publish a message',
      body: newMessage,
      response: z.object({ result: publishResult }),
      handle: ({ body, ...request }) =>
        clients.publish({ ...scopeOf(request), messages: [messageOf(body)] }).then(([result = 'failed']) => {
          if (result !== 'refused' && result !== 'failed') return ok({ result });
          if (result === 'refused' && body.topic.startsWith(DELAYED_PREFIX)) return refusal(503, NOT_DELAYED);
          return refusal(
            503,
            `not all subscribers have the message, or it is not retained: ${FAILURES[result]}`,
          );
        }),
    }),
    route({
      ...PUBLISHING,
      path: '/api/v1/publish/bulk',
      summary: 'Publish several messages in order',
      body: z.strictObject({ messages: z.array(newMessage).max(REQUEST_ITEMS_MAX) }),
      response: z.object({ results: z.array(publishResult) }),
      handle: ({ body, ...request }) =>
        clients
          .publish({ ...scopeOf(request), messages: body.messages.map(messageOf) })
          .then(results => ok({ results })),
    }),
    route({
      ...VIEWING,
      path: '/api/v1/receivers',
      summary: 'List the subscriptions that would receive a topic',
      query: z.object({ ...paging, topic: z.string() }),
      response: clusterPageOf(subscription),
      handle: ({ query, tenant }) => clients.receivers({ ...query, tenant }).then(ok),
    }),
  ];
}

function retainedRoutes(clients: Clients) {
  return [
    route({
      ...VIEWING,
      path: '/api/v1/retained',
      summary: 'List retained messages',
      query: z.object({
        ...paging,
        ...preview,
        filter: z.string().optional().describe('A topic filter, # by default.'),
        topicContains: z.string().optional().describe('A part of the topic, in upper or lower case.'),
      }),
      response: clusterPageOf(message),
      handle: ({ query, ...request }) =>
        refuseNodeTopic(request.caller, query.filter) ??
        clients.retained({ ...query, ...scopeOf(request) }).then(ok),
    }),
    route({
      ...VIEWING,
      path: '/api/v1/retained/message',
      summary: 'Read the retained message of a topic',
      query: z.object({ topic: z.string() }),
      response: message,
      handle: ({ query, ...request }) =>
        refuseNodeTopic(request.caller, query.topic) ??
        clients.getRetained({ ...query, ...scopeOf(request) }).then(ok),
    }),
    route({
      ...VIEWING,
      path: '/api/v1/retained/children',
      summary: 'List one level of the tree of retained topics',
      query: z.object({
        ...paging,
        ...preview,
        parent: z.string().optional().describe('Absent for the first level.'),
      }),
      response: clusterPageOf(topicLevel),
      handle: ({ query, ...request }) =>
        refuseNodeTopic(request.caller, query.parent) ??
        clients
          .retainedChildren({ ...query, ...scopeOf(request) })
          .then(page => ({
            ...page,
            items: page.items.filter(({ topic }) => refuseNodeTopic(request.caller, topic) === undefined),
          }))
          .then(ok),
    }),
    route({
      ...CHANGING,
      method: 'DELETE',
      path: '/api/v1/retained',
      summary: 'Delete retained messages, without telling subscribers',
      query: z.object({ filter: z.string().describe('A topic, or a topic filter.'), cursor }),
      response: deletion,
      handle: ({ query: { cursor, ...query }, ...request }) =>
        cursor === undefined
          ? clients.deleteRetained({ ...query, ...scopeOf(request) }).then(deleted => ok({ deleted }))
          : clients.deleteStep({ ...query, ...scopeOf(request), cursor, kind: 'retained' }).then(ok),
    }),
  ];
}

/** These routes have a path of their own, so that no earlier release can ignore the age and delete everything. */
function staleRoutes(clients: Clients) {
  const path = '/api/v1/retained/stale';
  const age = {
    olderThanSeconds: z.coerce.number().int().min(1).optional().describe('Give this or publishedBeforeMs.'),
    publishedBeforeMs: z.coerce
      .number()
      .int()
      .min(0)
      .optional()
      .describe('The time that a list has returned.'),
  };
  return [
    route({
      ...VIEWING,
      path,
      summary: 'List the retained messages that are older than an age',
      query: z.object({ ...paging, ...preview, ...age, filter: z.string().default('#') }),
      response: clusterPageOf(message).extend({
        publishedBeforeMs: z
          .number()
          .describe('Pass it to later pages and to the deletion, so that all mean the same messages.'),
      }),
      handle: ({ query, ...request }) =>
        refuseNodeTopic(request.caller, query.filter) ??
        clients.staleRetained({ ...query, ...scopeOf(request) }).then(ok),
    }),
    route({
      ...CHANGING,
      method: 'DELETE',
      path,
      summary: 'Delete the retained messages that are older than an age, without telling subscribers',
      query: z.object({ ...age, filter: z.string().describe('A topic, or a topic filter.'), cursor }),
      response: deletion,
      handle: ({ query: { cursor, ...query }, ...request }) =>
        cursor === undefined
          ? clients.deleteStaleRetained({ ...query, ...scopeOf(request) }).then(deleted => ok({ deleted }))
          : clients.deleteStep({ ...query, ...scopeOf(request), cursor, kind: 'stale' }).then(ok),
    }),
  ];
}

function delayedRoutes(clients: Clients) {
  const one = { path: '/api/v1/delayed/:id', params: z.object({ id: z.string() }) } as const;
  const deleting = { ...CHANGING, method: 'DELETE', response: z.object({ deleted: z.number() }) } as const;
  const response = (deleted: number) => ok({ deleted });
  return [
    route({
      ...VIEWING,
      path: '/api/v1/delayed',
      summary: 'List delayed messages in the order in which they are due',
      query: z.object({
        ...paging,
        ...preview,
        filter: z.string().optional().describe('A filter for the topics, without $delayed/SECONDS/.'),
      }),
      response: clusterPageOf(delayedMessage),
      handle: ({ query, ...request }) => clients.delayed({ ...query, ...scopeOf(request) }).then(ok),
    }),
    route({
      ...deleting,
      path: '/api/v1/delayed',
      summary: 'Delete the delayed messages of some topics',
      query: z.object({
        filter: z.string().describe('A topic or a filter, without $delayed/SECONDS/.'),
        cursor,
      }),
      response: deletion,
      handle: ({ query: { cursor, ...query }, ...request }) =>
        cursor === undefined
          ? clients.deleteDelayed({ ...query, ...scopeOf(request) }).then(response)
          : clients.deleteStep({ ...query, ...scopeOf(request), cursor, kind: 'delayed' }).then(ok),
    }),
    route({
      ...VIEWING,
      ...one,
      summary: 'Read a delayed message',
      response: delayedMessage,
      handle: ({ params, ...request }) => clients.getDelayed({ ...params, ...scopeOf(request) }).then(ok),
    }),
    route({
      ...deleting,
      ...one,
      summary: 'Delete a delayed message',
      handle: ({ params, ...request }) =>
        clients.deleteDelayed({ ...params, ...scopeOf(request) }).then(response),
    }),
  ];
}
