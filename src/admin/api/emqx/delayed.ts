import { z } from 'zod';
import { type Clients, ClientsError, type DelayedView } from '../../../common/clients/clients.js';
import type { FeatureContext } from '../../control/control.js';
import { ok } from '../../control/response.js';
import { NO_CONTENT, route, scopeOf } from '../../control/route.js';
import { CHANGING, VIEWING } from '../../ops/route-kinds.js';
import { timeText } from '../io/rfc3339.js';
import { pageOf, paging, readPage } from './conventions.js';

const PATH = '/api/v5/mqtt/delayed/messages';

const delayed = z.object({
  msgid: z.string(),
  node: z.string().describe('The node that answers, because a message belongs to the whole cluster.'),
  publish_at: z.string(),
  delayed_interval: z.number(),
  delayed_remaining: z.number(),
  expected_at: z.string(),
  topic: z.string(),
  qos: z.number(),
  from_clientid: z.string(),
  from_username: z.string(),
});

export function emqxDelayedRoutes(clients: Clients, { env, nodes }: Pick<FeatureContext, 'env' | 'nodes'>) {
  const one = {
    path: `${PATH}/:node/:msgid`,
    params: z.object({ node: z.string().describe('It has no effect.'), msgid: z.string() }),
  } as const;
  const rowOf = (message: DelayedView): z.infer<typeof delayed> => ({
    msgid: message.id,
    node: nodes.self.name,
    publish_at: timeText(message.publishedAtMs),
    delayed_interval: Math.round((message.dueAtMs - message.publishedAtMs) / 1000),
    delayed_remaining: Math.max(0, Math.round((message.dueAtMs - env.clock.wallMs()) / 1000)),
    expected_at: timeText(message.dueAtMs),
    topic: message.topic,
    qos: message.qos,
    from_clientid: message.clientId ?? '',
    from_username: message.user ?? '',
  });
  return [
    route({
      ...VIEWING,
      path: PATH,
      summary: 'List delayed messages, as EMQX does',
      query: z.object(paging),
      response: pageOf(delayed),
      handle: ({ query, ...request }) =>
        readPage(query, page => clients.delayed({ ...page, ...scopeOf(request), payloadBytesMax: 0 }), rowOf),
    }),
    route({
      ...VIEWING,
      ...one,
      summary: 'Read a delayed message, as EMQX does',
      response: delayed.extend({ payload: z.string().describe('In Base64.') }),
      handle: ({ params, ...request }) =>
        clients
          .getDelayed({ ...scopeOf(request), id: params.msgid })
          .then(message => ok({ ...rowOf(message), payload: message.payloadBase64 })),
    }),
    route({
      ...CHANGING,
      ...one,
      method: 'DELETE',
      summary: 'Delete a delayed message, as EMQX does',
      handle: ({ params, tenant }) =>
        clients.deleteDelayed({ tenant, id: params.msgid }).then(() => NO_CONTENT),
    }),
    route({
      ...CHANGING,
      method: 'DELETE',
      path: `${PATH}/:topic`,
      params: z.object({ topic: z.string() }),
      summary: 'Delete the delayed messages of a topic, as EMQX does',
      handle: async ({ params, tenant }) => {
        if ((await clients.deleteDelayed({ tenant, filter: params.topic })) > 0) return NO_CONTENT;
        throw new ClientsError('not-found', 'no delayed message has that topic');
      },
    }),
  ];
}
