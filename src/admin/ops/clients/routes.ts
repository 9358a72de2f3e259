import { z } from 'zod';
import {
  type ClientName,
  type Clients,
  type KickOptions,
  REQUEST_ITEMS_MAX,
} from '../../../common/clients/clients.js';
import {
  abandoned,
  client,
  clientDetails,
  explanation,
  filterResult,
  kicked,
  kickOptions,
  message,
  newSubscription,
  passed,
  preview,
  sessionPass,
  subscription,
  whole,
} from '../../../common/clients/schemas.js';
import { quote, silenceOf } from '../../../common/clients/words.js';
import { clusterPageOf, paging } from '../../control/paging.js';
import { ok, refusal } from '../../control/response.js';
import { type Caller, NO_CONTENT, route, scopeOf } from '../../control/route.js';
import { CHANGING, VIEWING } from '../route-kinds.js';
import { refuseBridge } from './node-topics.js';
import { tenantIn } from './request-context.js';

const params = z.object({ id: z.string().describe('The client id, percent-encoded.') });

export function clientRoutes(clients: Clients) {
  return [
    ...listRoutes(clients),
    ...detailRoutes(clients),
    ...kickRoutes(clients),
    ...sessionRoutes(clients),
  ];
}

const names = z.array(z.string()).max(REQUEST_ITEMS_MAX);
/** A query parameter that may be repeated. */
const several = z.union([z.string(), names]).optional();

const clientQuery = z.object({
  ...paging,
  clientId: several,
  prefix: z.string().optional().describe('The beginning of the client id.'),
  contains: z.string().optional().describe('A part of the client id. The search reads all clients.'),
  connected: z.stringbool().optional(),
  persistent: z.stringbool().optional(),
  node: z.string().optional().describe('This and the following conditions match only connected clients.'),
  user: several,
  userContains: z.string().optional(),
  address: z.string().optional(),
  protocolVersion: whole.optional(),
  cleanStart: z.stringbool().optional(),
  connectedFromMs: whole.optional(),
  connectedToMs: whole.optional(),
});

function listOf(value: string | string[] | undefined): string[] | undefined {
  return typeof value === 'string' ? [value] : value;
}

function listRoutes(clients: Clients) {
  const ranking = {
    ...VIEWING,
    query: z.object({ limit: whole.optional() }),
    response: clusterPageOf(client),
  };
  return [
    route({
      ...VIEWING,
      path: '/api/v1/clients',
      summary: 'List connected clients and stored sessions',
      query: clientQuery,
      response: clusterPageOf(client),
      handle: ({ query: { clientId, user, ...query }, tenant }) =>
        clients.list({ ...query, clientIds: listOf(clientId), users: listOf(user), tenant }).then(ok),
    }),
    route({
      ...VIEWING,
      path: '/api/v1/subscriptions',
      summary: 'List subscriptions',
      query: z.object({
        ...paging,
        clientId: z.string().optional(),
        node: z.string().optional(),
        qos: whole.max(2).optional(),
        filter: z.string().optional().describe('The exact filter.'),
        topic: z.string().optional().describe('A topic that the filter matches.'),
        group: z.string().optional().describe('The name of a shared group.'),
      }),
      response: clusterPageOf(subscription),
      handle: ({ query, tenant }) => clients.subscriptions({ ...query, tenant }).then(ok),
    }),
    route({
      ...ranking,
      path: '/api/v1/largest-queues',
      summary: 'List the clients with the most queued messages',
      handle: ({ query, tenant }) => clients.largestQueues({ ...query, tenant }).then(ok),
    }),
    route({
      ...ranking,
      path: '/api/v1/slowest-subscribers',
      summary: 'List the connected clients whose messages have been waiting longest',
      handle: ({ query, tenant }) => clients.slowestSubscribers({ ...query, tenant }).then(ok),
    }),
  ];
}

function nameOf({ id }: { id: string }, tenant: string | undefined, caller: Caller | undefined): ClientName {
  return { clientId: id, ...scopeOf({ tenant, caller }), seesAllTenants: caller?.tenant === undefined };
}

function detailRoutes(clients: Clients) {
  return [
    route({
      ...VIEWING,
      path: '/api/v1/clients/:id',
      summary: 'Describe a client or its stored session',
      params,
      response: clientDetails,
      handle: ({ params, tenant, caller }) => clients.get(nameOf(params, tenant, caller)).then(ok),
    }),
    route({
      ...VIEWING,
      path: '/api/v1/clients/:id/queue',
      summary: 'List the messages that wait for a client',
      params,
      query: z.object({ ...paging, ...preview }),
      response: clusterPageOf(message),
      handle: ({ params, query, tenant, caller }) =>
        clients.queue({ ...query, ...nameOf(params, tenant, caller) }).then(ok),
    }),
    route({
      ...VIEWING,
      path: '/api/v1/clients/:id/explain',
      summary: 'Say whether a client would get a message, and why',
      params,
      query: z.object({
        topic: z.string(),
        qos: whole.optional().describe('The QoS at which the message is published, 1 by default.'),
        payloadBytes: whole.optional(),
      }),
      response: explanation,
      handle: ({ params, query, tenant, caller }) =>
        clients.explain({ ...query, ...nameOf(params, tenant, caller) }).then(ok),
    }),
  ];
}

const kickFilter = z
  .strictObject({
    clientIds: names.optional(),
    prefix: z.string().min(1).optional(),
    users: names.optional(),
    address: z.string().optional(),
    node: z.string().optional(),
    all: z.literal(true).optional().describe('Required if no other condition is given.'),
  })
  .refine(filter => Object.keys(filter).length > 0, 'give a condition, or "all": true');

function kickRoutes(clients: Clients) {
  return [
    route({
      ...CHANGING,
      path: '/api/v1/clients/:id/kick',
      summary: 'Disconnect a client',
      params,
      body: kickOptions,
      response: kicked,
      handle: ({ params, body, tenant, caller }) =>
        refuseBridge(caller, params.id) ?? kickOne(clients, nameOf(params, tenant, caller), body),
    }),
    route({
      ...CHANGING,
      path: '/api/v1/kick',
      summary: 'Disconnect all clients that match',
      body: kickOptions.extend({ filter: kickFilter }),
      response: kicked,
      handle: ({ body: { filter, ...options }, tenant, caller }) =>
        clients
          .kick({ ...filter, tenant }, { ...options, sparesBridges: caller?.tenant !== undefined })
          .then(ok),
    }),
  ];
}

async function kickOne(clients: Clients, name: ClientName, options: KickOptions) {
  const result = await clients.kick({ tenant: tenantIn(name), clientIds: [name.clientId] }, options);
  if (result.kicked > 0) return ok(result);
  const { connected } = await clients.get(name);
  if (!connected)
    return refusal(404, `the client ${quote(name.clientId)} has a stored session, but is not connected`);
  if (result.missing.length === 0) return refusal(409, 'the client is just connecting; try again');
  return refusal(503, `the client is connected, but ${silenceOf(result.missing)}`);
}

function sessionRoutes(clients: Clients) {
  const changing = { ...CHANGING, params, response: z.object({ results: z.array(filterResult) }) };
  const withResults = <T>(change: Promise<T>) => change.then(results => ({ results })).then(ok);
  return [
    route({
      ...CHANGING,
      method: 'DELETE',
      path: '/api/v1/clients/:id/session',
      summary: 'Disconnect a client and delete its session',
      params,
      handle: ({ params, tenant, caller }) =>
        refuseBridge(caller, params.id) ??
        clients.endSession(nameOf(params, tenant, caller)).then(() => NO_CONTENT),
    }),
    route({
      ...CHANGING,
      method: 'DELETE',
      path: '/api/v1/abandoned-sessions',
      summary: 'Delete the sessions whose clients have been offline for over seven days',
      query: z.object({
        topic: z.string().optional().describe('Only the sessions that receive this topic.'),
        dryRun: z.stringbool().default(false).describe('Change nothing, and return the counts.'),
      }),
      response: abandoned,
      handle: ({ query, tenant }) => clients.endAbandoned({ ...query, tenant }).then(ok),
    }),
    route({
      ...CHANGING,
      path: '/api/v1/pass-sessions',
      summary: "Pass a user's persistent sessions to another user, with their queues",
      body: sessionPass.extend({
        clientIds: names.min(1).optional().describe('Only the sessions of these clients.'),
      }),
      response: passed,
      handle: ({ body, tenant }) => clients.passSessions({ ...body, tenant }).then(ok),
    }),
    route({
      ...changing,
      path: '/api/v1/clients/:id/subscribe',
      summary: 'Subscribe for a client, connected or not',
      body: z.strictObject({ subscriptions: z.array(newSubscription).min(1).max(REQUEST_ITEMS_MAX) }),
      handle: ({ params, body, tenant, caller }) =>
        refuseBridge(caller, params.id) ??
        withResults(clients.subscribe(nameOf(params, tenant, caller), body.subscriptions)),
    }),
    route({
      ...changing,
      path: '/api/v1/clients/:id/unsubscribe',
      summary: 'Unsubscribe for a client, connected or not',
      body: z.strictObject({ filters: names.min(1) }),
      handle: ({ params, body, tenant, caller }) =>
        refuseBridge(caller, params.id) ??
        withResults(clients.unsubscribe(nameOf(params, tenant, caller), body.filters)),
    }),
  ];
}
