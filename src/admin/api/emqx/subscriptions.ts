import { z } from 'zod';
import {
  type ClientName,
  type Clients,
  ClientsError,
  type FilterResult,
  PAGE_ITEMS_MAX,
  REQUEST_ITEMS_MAX,
  type SubscriptionView,
} from '../../../common/clients/clients.js';
import { ok } from '../../control/response.js';
import { NO_CONTENT, route } from '../../control/route.js';
import { refuseBridge } from '../../ops/clients/node-topics.js';
import { CHANGING, VIEWING } from '../../ops/route-kinds.js';
import { clientParams } from './clients.js';
import { clientRefusalFor, flag, pageOf, paging, readPage, tenantOf } from './conventions.js';

const FIRST_REFUSAL = 0x80;

const topic = z.object({ topic: z.string() });
const wanted = topic.extend({
  qos: z.literal([0, 1, 2]).default(0),
  nl: flag.default(0),
  rap: flag.default(0),
  rh: z.literal([0, 1, 2]).default(0),
});

const subscription = topic.extend({
  node: z.string().optional().describe('Absent if the client is not connected.'),
  clientid: z.string(),
  qos: z.number(),
  nl: z.number(),
  rap: z.number(),
  rh: z.number(),
  durable: z.boolean(),
});

type Row = z.infer<typeof subscription>;

export function emqxSubscriptionRoutes(clients: Clients) {
  return [...listingRoutes(clients), ...changingRoutes(clients)];
}

function listingRoutes(clients: Clients) {
  return [
    route({
      ...VIEWING,
      path: '/api/v5/subscriptions',
      summary: 'List subscriptions, as EMQX does',
      query: z.object({
        ...paging,
        node: z.string().optional(),
        clientid: z.string().optional(),
        qos: z.coerce.number().int().min(0).max(2).optional(),
        topic: z.string().optional(),
        match_topic: z.string().optional(),
        share_group: z.string().optional(),
      }),
      response: pageOf(subscription),
      handle: request => {
        const { node, clientid, qos, topic: filter, match_topic, share_group } = request.query;
        const query = { node, clientId: clientid, qos, filter, topic: match_topic, group: share_group };
        return readPage(
          request.query,
          page => clients.subscriptions({ ...query, ...page, tenant: tenantOf(request) }),
          rowOf,
        );
      },
    }),
    route({
      ...VIEWING,
      path: '/api/v5/clients/:clientid/subscriptions',
      summary: "List a client's subscriptions, as EMQX does",
      params: clientParams,
      response: z.array(subscription),
      handle: request =>
        subscriptionsOf(clients, { tenant: tenantOf(request), clientId: request.params.clientid }).then(
          ok,
          clientRefusalFor,
        ),
    }),
  ];
}

function changingRoutes(clients: Clients) {
  const change = { ...CHANGING, params: clientParams } as const;
  const nameOf = (request: { tenant: string | undefined; params: { clientid: string } }) => ({
    tenant: request.tenant,
    clientId: request.params.clientid,
  });
  const unsubscribe = (name: ClientName, topics: readonly z.infer<typeof topic>[]) =>
    clients
      .unsubscribe(
        name,
        topics.map(one => one.topic),
      )
      .then(throwIfRefused)
      .then(() => NO_CONTENT, clientRefusalFor);
  return [
    route({
      ...change,
      path: '/api/v5/clients/:clientid/subscribe',
      summary: 'Subscribe for a client, as EMQX does',
      body: wanted,
      response: subscription,
      handle: request =>
        refuseBridge(request.caller, request.params.clientid) ??
        subscribe(clients, nameOf(request), [request.body]).then(([row]) => ok(row!), clientRefusalFor),
    }),
    route({
      ...change,
      path: '/api/v5/clients/:clientid/subscribe/bulk',
      summary: 'Subscribe to several filters for a client, as EMQX does',
      body: z.array(wanted).max(REQUEST_ITEMS_MAX),
      response: z.array(subscription),
      handle: request =>
        refuseBridge(request.caller, request.params.clientid) ??
        subscribe(clients, nameOf(request), request.body).then(ok, clientRefusalFor),
    }),
    route({
      ...change,
      path: '/api/v5/clients/:clientid/unsubscribe',
      summary: 'Unsubscribe for a client, as EMQX does',
      body: wanted,
      handle: request =>
        refuseBridge(request.caller, request.params.clientid) ?? unsubscribe(nameOf(request), [request.body]),
    }),
    route({
      ...change,
      path: '/api/v5/clients/:clientid/unsubscribe/bulk',
      summary: 'Unsubscribe from several filters for a client, as EMQX does',
      body: z.array(wanted).max(REQUEST_ITEMS_MAX),
      handle: request =>
        refuseBridge(request.caller, request.params.clientid) ?? unsubscribe(nameOf(request), request.body),
    }),
  ];
}

async function subscriptionsOf(clients: Clients, name: ClientName): Promise<Row[]> {
  const { connected, persistent } = await clients.get(name);
  if (!connected && !persistent)
    throw new ClientsError('not-found', 'the client has neither a connection nor a session');
  const rows: Row[] = [];
  let cursor: string | undefined;
  do {
    const page = await clients.subscriptions({ ...name, cursor, limit: PAGE_ITEMS_MAX });
    rows.push(...page.items.map(rowOf));
    cursor = page.cursor;
  } while (cursor !== undefined);
  return rows;
}

async function subscribe(
  clients: Clients,
  name: ClientName,
  all: readonly z.infer<typeof wanted>[],
): Promise<Row[]> {
  const { connection, persistent } = await clients.get(name);
  const results = await clients.subscribe(
    name,
    all.map(one => ({
      filter: one.topic,
      qos: one.qos,
      noLocal: one.nl === 1,
      retainAsPublished: one.rap === 1,
      retainHandling: one.rh,
    })),
  );
  throwIfRefused(results);
  const client = { node: connection?.node, clientid: name.clientId, durable: persistent };
  return all.map((one, at) => ({ ...client, ...one, qos: results[at]!.reasonCode }));
}

function throwIfRefused(results: readonly FilterResult[]): void {
  const refused = results.find(({ reasonCode }) => reasonCode >= FIRST_REFUSAL);
  if (refused !== undefined)
    throw new ClientsError('invalid', `${refused.filter.slice(0, 200)}: ${refused.reason}`);
}

/** Retain Handling only affects the moment of subscribing, and is not stored. */
function rowOf({
  node,
  clientId,
  filter,
  qos,
  noLocal,
  retainAsPublished,
  persistent,
}: SubscriptionView): Row {
  const options = { qos, nl: Number(noLocal), rap: Number(retainAsPublished), rh: 0 };
  return { node, clientid: clientId, topic: filter, ...options, durable: persistent };
}
