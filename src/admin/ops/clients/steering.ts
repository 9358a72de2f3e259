import {
  type Abandoned,
  type AbandonedQuery,
  type ClientFilter,
  type ClientName,
  ClientsError,
  type FilterResult,
  type Kicked,
  type KickOptions,
  type Passed,
  type Scope,
  type SessionPass,
} from '../../../common/clients/clients.js';
import {
  type ClientScan,
  type Found,
  mergeFound,
  type SessionChange,
} from '../../../common/clients/requests.js';
import type { Slice } from '../../../common/clients/scan.js';
import { silenceOf } from '../../../common/clients/words.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { DEAD_LETTERS_ID_PREFIX } from '../../../common/contract/dead-letters.js';
import { describeOne, findClients, noSuchClient } from './listing.js';
import { type RequestContext, tenantIn, unwrap } from './request-context.js';
import { searchWarnings } from './search-warnings.js';

/** Closing a connection costs a system call and perhaps a will, so one question closes only this many. */
const KICKED_AT_ONCE = 50;
/** These sessions share a commit. */
const CHANGED_AT_ONCE = 200;

/** Kicks in the order of the clients, so that a client that reconnects at once is not kicked again. */
export async function kickClients(
  context: RequestContext,
  wanted: ClientFilter,
  { sparesBridges, ...options }: KickOptions,
): Promise<Kicked> {
  const filter = { ...wanted, connected: true };
  let kicked = 0;
  for (let from = wanted.connected === false ? undefined : ''; from !== undefined;) {
    const { items, next }: Slice<Found> = await findClients(context, { from, limit: KICKED_AT_ONCE, filter });
    const clients = items.filter(({ clientId }) => !sparesBridges || !clientId.startsWith(BRIDGE_ID_PREFIX));
    if (clients.length > 0)
      for (const count of await context.requestAll('kick', { ...options, clients })) kicked += count;
    from = next;
  }
  return {
    kicked,
    missing: context.missing,
    warnings: kicked === 0 ? searchWarnings(context, wanted) : undefined,
  };
}

/** Passes sessions in the order of their client ids. After a failure, the same request passes the rest. */
export async function passSessions(context: RequestContext, request: Scope & SessionPass): Promise<Passed> {
  const tenant = tenantIn(request);
  const filter = { tenant, clientIds: request.clientIds, persistent: true };
  const owners = { from: request.from, to: request.to };
  let passed = 0;
  for (let from: string | undefined = ''; from !== undefined;) {
    const scan: ClientScan = { from, limit: CHANGED_AT_ONCE, filter, ownedBy: owners.from };
    const { items, next } = await findClients(context, scan);
    const clientIds = items.map(({ clientId }) => clientId);
    if (clientIds.length > 0)
      passed += unwrap(await context.requestAny('passSessions', { ...owners, tenant, clientIds }));
    from = next;
  }
  return { passed, missing: context.missing };
}

/** Ends abandoned sessions in the order of their client ids. After a failure, the same request ends the rest. */
export async function endAbandoned(context: RequestContext, request: AbandonedQuery): Promise<Abandoned> {
  const scan = { tenant: tenantIn(request), topic: request.topic, limit: CHANGED_AT_ONCE };
  let [sessions, queuedMessages] = [0, 0];
  for (let from: string | undefined = ''; from !== undefined;) {
    const slices = await context.requestAll('findAbandoned', { ...scan, from });
    const { items, next }: Slice<Found> = mergeFound(slices, scan.limit);
    for (const { measure } of request.dryRun || items.length === 0
      ? items
      : await endListed(context, items)) {
      sessions++;
      queuedMessages += measure!;
    }
    from = next;
  }
  return { sessions, queuedMessages, missing: context.silent };
}

/** Returns the sessions that have ended. The clients of the others have just returned. */
async function endListed(context: RequestContext, clients: readonly Found[]): Promise<Found[]> {
  const hasEnded = new Map((await context.requestAll('endAbandoned', { clients })).flat());
  if (clients.some(({ clientId }) => !hasEnded.has(clientId)))
    throw new ClientsError(
      'unavailable',
      'some sessions remain, because the leader of their range did not answer',
    );
  return clients.filter(({ clientId }) => hasEnded.get(clientId));
}

/** Changes a session through its connection or, if it has none, in the store. */
export async function changeSession(
  context: RequestContext,
  name: ClientName,
  change: SessionChange['change'],
  expirySecondsMax = Infinity,
): Promise<FilterResult[]> {
  const described = await describeOne(context, name);
  const { tenant, clientId, live, stored } = described;
  if (live !== undefined && expirySecondsMax < Infinity) return [];
  if (live !== undefined && change.kind === 'unsubscribe' && clientId.startsWith(BRIDGE_ID_PREFIX))
    throw new ClientsError(
      'conflict',
      'the session belongs to a running bridge or queue; change the filters in its settings',
    );
  if (change.kind === 'subscribe' && clientId.startsWith(DEAD_LETTERS_ID_PREFIX))
    throw new ClientsError('conflict', 'the session holds dead letters, and takes no other messages');
  if (live !== undefined) {
    const results = await changeConnected(context, { tenant, clientId, change }, live.connection.node);
    if (results !== undefined) return results;
    if (change.kind !== 'end' || stored === undefined) throw new ClientsError('conflict', JUST_CHANGED);
  }
  if (stored === undefined) throw await noSuchClient(context, described, name);
  if (stored.isAttached && context.silent.length > 0)
    throw new ClientsError('unavailable', `the client is connected, but ${silenceOf(context.silent)}`);
  if (stored.isAttached && change.kind !== 'end') throw new ClientsError('conflict', JUST_CHANGED);
  // The change attaches the session, which would discard the will.
  if (stored.hasPendingWill && change.kind !== 'end')
    throw new ClientsError(
      'conflict',
      "the session's will is waiting for its delay; try again when it is published",
    );
  const { detachedAtMs } = stored;
  const expirySeconds = stored.expirySeconds > expirySecondsMax ? expirySecondsMax : stored.expirySeconds;
  return unwrap(
    await context.requestAny('changeStored', { tenant, clientId, change, expirySeconds, detachedAtMs }),
  );
}

const JUST_CHANGED = 'the client is just connecting or disconnecting; try again';

/** Returns undefined if the client has disconnected. */
async function changeConnected(
  context: RequestContext,
  request: SessionChange,
  node: string,
): Promise<FilterResult[] | undefined> {
  const outcome = (await context.requestAll('changeConnected', request, node)).find(
    response => response !== null,
  );
  if (outcome !== undefined) return unwrap(outcome);
  if (!context.silent.includes(node)) return undefined;
  throw new ClientsError(
    'unavailable',
    `node ${node} did not answer, so the change may or may not have been made`,
  );
}
