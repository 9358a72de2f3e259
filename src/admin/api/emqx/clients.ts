import { z } from 'zod';
import {
  type Client,
  type ClientFilter,
  type Clients,
  ClientsError,
  type Traffic,
} from '../../../common/clients/clients.js';
import { ok } from '../../control/response.js';
import { NO_CONTENT, route } from '../../control/route.js';
import { refuseBridge } from '../../ops/clients/node-topics.js';
import { CHANGING, VIEWING } from '../../ops/route-kinds.js';
import { timeIn, timeText } from '../io/rfc3339.js';
import { clientRefusalFor, pageOf, paging, readPage, repeatable, tenantOf } from './conventions.js';

export const clientParams = z.object({ clientid: z.string() });

const KICKED_MAX = 1_000;
const KICKED_AT_ONCE = 16;
const TRAFFIC_FIELDS = ['oct', 'pkt', 'msg', 'msg.qos0', 'msg.qos1', 'msg.qos2', 'msg.dropped'];

const time = timeIn(1).optional();

const clientQuery = z.object({
  ...paging,
  node: z.string().optional(),
  clientid: repeatable,
  username: repeatable,
  like_clientid: z.string().optional(),
  like_username: z.string().optional(),
  ip_address: z.string().optional(),
  conn_state: z.enum(['connected', 'disconnected']).optional(),
  clean_start: z.stringbool().optional(),
  proto_ver: z.coerce.number().int().optional(),
  gte_created_at: time,
  lte_created_at: time,
  gte_connected_at: time,
  lte_connected_at: time,
  fields: z
    .string()
    .default('all')
    .describe('"all", or the names of the wanted fields with commas between them.'),
});

/** All fields are optional, because `fields` selects among them and a session without a connection lacks many. */
const client = z
  .object({
    clientid: z.string(),
    username: z.string().nullable(),
    node: z.string(),
    connected: z.boolean(),
    ip_address: z.string(),
    port: z.number(),
    proto_name: z.string(),
    proto_ver: z.number(),
    keepalive: z.number(),
    clean_start: z.boolean(),
    expiry_interval: z.number(),
    is_bridge: z.boolean(),
    is_expired: z.boolean(),
    is_persistent: z.boolean(),
    durable: z.boolean(),
    created_at: z.string(),
    connected_at: z.string(),
    disconnected_at: z.string(),
    subscriptions_cnt: z.number(),
    inflight_cnt: z.number(),
    inflight_max: z.number(),
    awaiting_rel_cnt: z.number(),
    mqueue_len: z.number(),
    mqueue_dropped: z.number(),
    ...Object.fromEntries(
      TRAFFIC_FIELDS.flatMap(field => [`recv_${field}`, `send_${field}`]).map(name => [name, z.number()]),
    ),
  })
  .partial()
  .meta({ id: 'EmqxClient' });

type Row = z.infer<typeof client>;

export function emqxClientRoutes(clients: Clients) {
  return [
    route({
      ...VIEWING,
      path: '/api/v5/clients',
      summary: 'List clients and sessions, as EMQX does',
      query: clientQuery,
      response: pageOf(client),
      handle: request => {
        const { query } = request;
        const read = (page: object) =>
          clients.list({ ...filterOf(query), ...page, tenant: tenantOf(request) });
        return readPage(query, read, one => only(query.fields, rowOf(one)));
      },
    }),
    route({
      ...VIEWING,
      path: '/api/v5/clients/:clientid',
      summary: 'Get a client, as EMQX does',
      params: clientParams,
      response: client,
      handle: ({ params, tenant }) =>
        clients.get({ tenant, clientId: params.clientid }).then(found => {
          // `Clients` also knows a client that has left nothing but the reason of its disconnect.
          if (found.connected || found.persistent) return ok(rowOf(found));
          return clientRefusalFor(
            new ClientsError('not-found', 'the client has neither a connection nor a session'),
          );
        }, clientRefusalFor),
    }),
    route({
      ...CHANGING,
      method: 'DELETE',
      path: '/api/v5/clients/:clientid',
      summary: 'Disconnect a client and end its session, as EMQX does',
      params: clientParams,
      handle: ({ params, tenant, caller }) =>
        refuseBridge(caller, params.clientid) ??
        clients.endSession({ tenant, clientId: params.clientid }).then(() => NO_CONTENT, clientRefusalFor),
    }),
    route({
      ...CHANGING,
      path: '/api/v5/clients/kickout/bulk',
      summary: 'Disconnect several clients and end their sessions, as EMQX does',
      body: z.array(z.string()).max(KICKED_MAX),
      handle: ({ body, tenant, caller }) =>
        refuseBridge(caller, ...body) ??
        endSessions(clients, tenant, body).then(() => NO_CONTENT, clientRefusalFor),
    }),
  ];
}

async function endSessions(
  clients: Clients,
  tenant: string | undefined,
  clientIds: readonly string[],
): Promise<void> {
  const end = (clientId: string) =>
    clients.endSession({ tenant, clientId }).catch(error => {
      if (!(error instanceof ClientsError) || error.kind !== 'not-found') throw error;
    });
  const distinct = [...new Set(clientIds)];
  for (let at = 0; at < distinct.length; at += KICKED_AT_ONCE)
    await Promise.all(distinct.slice(at, at + KICKED_AT_ONCE).map(end));
}

function filterOf(query: z.infer<typeof clientQuery>): ClientFilter {
  const bound = (pick: typeof Math.max, ...times: (number | undefined)[]) => {
    const given = times.filter(one => one !== undefined);
    return given.length === 0 ? undefined : pick(...given);
  };
  return {
    node: query.node,
    clientIds: query.clientid,
    users: query.username,
    contains: query.like_clientid,
    userContains: query.like_username,
    address: query.ip_address,
    connected: query.conn_state && query.conn_state === 'connected',
    cleanStart: query.clean_start,
    protocolVersion: query.proto_ver,
    connectedFromMs: bound(Math.max, query.gte_connected_at, query.gte_created_at),
    connectedToMs: bound(Math.min, query.lte_connected_at, query.lte_created_at),
  };
}

function rowOf(one: Client): Row {
  const { connection, lastDisconnect, disconnectedAtMs } = one;
  const seen = connection ?? lastDisconnect;
  const session = {
    clientid: one.clientId,
    username: seen?.user || null,
    node: seen?.node,
    ip_address: seen?.address,
    connected: one.connected,
    expiry_interval: one.expirySeconds,
    is_bridge: false,
    is_expired: false,
    is_persistent: one.persistent,
    durable: one.persistent,
    disconnected_at: disconnectedAtMs === undefined ? undefined : timeText(disconnectedAtMs),
    subscriptions_cnt: one.subscriptionCount,
    inflight_cnt: connection?.inflight ?? 0,
    awaiting_rel_cnt: connection?.awaitingRelease ?? 0,
    mqueue_len: one.queuedMessages,
    mqueue_dropped: one.queueDropped,
  };
  if (connection === undefined) return session;
  return {
    ...session,
    port: connection.port,
    proto_name: connection.protocolVersion === 3 ? 'MQIsdp' : 'MQTT',
    proto_ver: connection.protocolVersion,
    keepalive: connection.keepAliveSeconds,
    clean_start: connection.cleanStart,
    // A session does not store the time of its creation.
    created_at: timeText(connection.connectedAtMs),
    connected_at: timeText(connection.connectedAtMs),
    inflight_max: connection.inflightMax,
    ...trafficOf('recv', connection.received),
    ...trafficOf('send', connection.sent),
  };
}

function trafficOf(direction: string, { bytes, packets, messages, dropped }: Traffic): object {
  const values = [bytes, packets, messages.reduce((sum, count) => sum + count), ...messages, dropped];
  return Object.fromEntries(TRAFFIC_FIELDS.map((field, at) => [`${direction}_${field}`, values[at]]));
}

function only(fields: string, row: Row): Row {
  if (fields === 'all') return row;
  const wanted = new Set(fields.split(','));
  return Object.fromEntries(Object.entries(row).filter(([name]) => wanted.has(name)));
}
