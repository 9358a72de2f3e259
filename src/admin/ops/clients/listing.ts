import { duration } from '../../../common/base/duration.js';
import type {
  Client,
  ClientDetails,
  ClientFilter,
  ClientName,
  ClientsError,
  Disconnect,
  Page,
  Paging,
  Ranking,
  SubscriptionFilter,
  SubscriptionView,
} from '../../../common/clients/clients.js';
import {
  type ClientScan,
  type Described,
  type Found,
  type Inspection,
  mergeFound,
  mergeSubscriptions,
  type RequestOf,
} from '../../../common/clients/requests.js';
import {
  type ClientKey,
  compareClients,
  compareText,
  mergeSlices,
  positionOf,
  SLICE_ITEMS_MAX,
  type Slice,
} from '../../../common/clients/scan.js';
import { quote } from '../../../common/clients/words.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { NAMES_MAX } from '../../control/finding.js';
import { type RequestContext, tenantIn } from './request-context.js';
import { searchWarnings } from './search-warnings.js';

const RANKED_DEFAULT = 10;

/** Lists clients in two steps: all threads find the names, and then those that know these clients describe them. */
export async function listClients(
  context: RequestContext,
  query: ClientFilter & Paging,
): Promise<Page<Client>> {
  const page = await context.page(query, scan => findClients(context, { ...scan, filter: query }));
  const warnings = page.items.length === 0 ? searchWarnings(context, query) : undefined;
  return { ...page, items: await clientsOf(context, page.items), warnings };
}

export async function findClients(context: RequestContext, scan: ClientScan): Promise<Slice<Found>> {
  return mergeFound(await context.requestAll('findClients', scan), scan.limit);
}

export async function listSubscriptions(
  context: RequestContext,
  query: SubscriptionFilter & Paging,
  isWanted: (subscription: SubscriptionView) => boolean = () => true,
): Promise<Page<SubscriptionView>> {
  const page = await context.page(query, async scan => {
    const slices = await context.requestAll('findSubscriptions', { ...scan, filter: query });
    const { items, next } = mergeSubscriptions(slices, scan.limit);
    return { items: items.filter(isWanted), next };
  });
  return page.items.length === 0 ? { ...page, warnings: searchWarnings(context, query) } : page;
}

/** Reads all clients and keeps the highest. Once enough are known, threads report only those that would displace one. */
export async function rankClients(
  context: RequestContext,
  { tenant, limit = RANKED_DEFAULT }: Ranking,
  of: 'queuedMessages' | 'delayMs',
): Promise<Page<Client>> {
  const filter = { tenant, connected: of === 'delayMs' ? true : undefined };
  let top: Found[] = [];
  for (let from: string | undefined = ''; from !== undefined;) {
    const measure = { of, min: (top[limit - 1]?.measure ?? 0) + 1 };
    const slice: Slice<Found> = await findClients(context, { from, limit: SLICE_ITEMS_MAX, filter, measure });
    top = [...top, ...slice.items].sort((one, other) => other.measure! - one.measure!).slice(0, limit);
    from = slice.next;
  }
  const measureOf = (client: Client) => (of === 'delayMs' ? (client.connection?.delayMs ?? 0) : client[of]);
  const clients = await clientsOf(context, top.sort(compareClients));
  return {
    items: clients
      .filter(client => measureOf(client) > 0)
      .sort((one, other) => measureOf(other) - measureOf(one)),
    missing: context.missing,
  };
}

export async function getClient(context: RequestContext, name: ClientName): Promise<ClientDetails> {
  const described = await describeOne(context, name);
  const client = clientOf(described, context.silent);
  if (client === undefined) throw await noSuchClient(context, described, name);
  const { tenant, clientId } = client;
  const [subscriptions, inspection] = await Promise.all([
    listSubscriptions(context, { tenant, clientId }),
    inspect(context, { tenant, clientId }),
  ]);
  const inflight = inspection?.inflight ?? [];
  return { ...client, subscriptions: subscriptions.items, inflight, missing: context.missing };
}

/** Returns the findings of the mqtt thread that has the client's connection, or that had it last. */
export async function inspect(
  context: RequestContext,
  request: RequestOf<'inspect'>,
): Promise<Inspection | undefined> {
  const inspections = await context.requestAll('inspect', request);
  return inspections.sort((one, other) => other.seenAtMs - one.seenAtMs)[0];
}

export function mayCrossTenants({ tenant, seesAllTenants = tenant === undefined }: ClientName): boolean {
  return seesAllTenants;
}

/** Returns the error for a client that was not found. A caller that sees all tenants learns which of them have the id. */
export async function noSuchClient(
  context: RequestContext,
  { tenant, clientId, lastDisconnect }: Described,
  requested: ClientName,
): Promise<ClientsError> {
  const search = { from: '', limit: NAMES_MAX, filter: { clientIds: [clientId] } };
  const others = mayCrossTenants(requested) ? (await findClients(context, search)).items : [];
  const hint =
    others.length === 0
      ? ''
      : `; the id exists in ${others.map(one => `tenant ${quote(one.tenant)}`).join(' and ')}, so name the tenant`;
  const last = lastDisconnect === undefined ? '' : `; ${describeDisconnect(context, lastDisconnect)}`;
  return context.notFound(
    `tenant ${quote(tenant)} has no connection or session ${quote(clientId)}${hint}${last}`,
  );
}

export function describeDisconnect(context: RequestContext, { by, atMs, reason, node }: Disconnect): string {
  const ago = `${duration(context.access.clock.clusterMs() - atMs)} ago`;
  if (by === 'refusal') return `node ${node} refused its CONNECT ${ago}: ${reason}`;
  return `its last connection, to node ${node}, ended ${ago}: ${reason}`;
}

/** Joins the knowledge of all threads about one client. The result may be empty. */
export async function describeOne(context: RequestContext, name: ClientName): Promise<Described> {
  const key = { tenant: tenantIn(name), clientId: name.clientId };
  const [described] = await describe(context, [key], mayCrossTenants(name));
  return described ?? key;
}

export async function describe(
  context: RequestContext,
  keys: readonly ClientKey[],
  seesAllTenants: boolean,
): Promise<Described[]> {
  const described: Described[] = [];
  for (let at = 0; at < keys.length;) {
    const clients = keys.slice(at, at + SLICE_ITEMS_MAX);
    const slices = await context.requestAll('describe', { clients, seesAllTenants });
    const { items, next } = mergeSlices(slices, clients.length, joinDescribed);
    described.push(...items);
    at += clients.filter(key => next === undefined || compareText(positionOf(key), next) < 0).length;
  }
  return described;
}

function joinDescribed(one: Described, other: Described): Described {
  const later = <T>(left: T | undefined, right: T | undefined, timeOf: (value: T) => number) =>
    left === undefined || (right !== undefined && timeOf(right) > timeOf(left)) ? right : left;
  return {
    tenant: one.tenant,
    clientId: one.clientId,
    live: later(one.live, other.live, ({ connection }) => connection.connectedAtMs),
    stored: later(one.stored, other.stored, ({ isAttached, detachedAtMs }) =>
      isAttached ? Number.POSITIVE_INFINITY : detachedAtMs,
    ),
    lastDisconnect: later(one.lastDisconnect, other.lastDisconnect, ({ atMs }) => atMs),
  };
}

/** Describes the clients that still exist. The keys must be in order. */
export async function clientsOf(context: RequestContext, keys: readonly ClientKey[]): Promise<Client[]> {
  const described = await describe(context, keys, false);
  return described.flatMap(one => clientOf(one, context.silent) ?? []);
}

export function clientOf(
  { tenant, clientId, live, stored, lastDisconnect }: Described,
  silent: readonly string[],
): Client | undefined {
  const statistics = live ?? stored;
  if (statistics === undefined) return undefined;
  const queue = live?.persistent === false ? live : (stored ?? statistics);
  const inflight = live?.connection.inflight ?? 0;
  const unfinished = queue.queuedMessages + (queue === stored ? 0 : inflight);
  const detached = live === undefined && stored?.isAttached === false ? stored : undefined;
  return {
    tenant,
    clientId,
    // An attached session without a connection has just lost it, unless the connection's node did not answer.
    connected: live !== undefined || (detached === undefined && silent.length > 0),
    persistent: live?.persistent ?? true,
    expirySeconds: statistics.expirySeconds,
    subscriptionCount: statistics.subscriptionCount,
    // The messages in flight to a bridge or a queue still wait inside the broker.
    queuedMessages: clientId.startsWith(BRIDGE_ID_PREFIX) ? unfinished : Math.max(0, unfinished - inflight),
    queuedBytes: queue.queuedBytes,
    queueDropped: queue.queueDropped,
    connection: live?.connection,
    disconnectedAtMs: detached?.detachedAtMs,
    expiresAtMs: detached?.expiresAtMs,
    lastDisconnect,
  };
}
