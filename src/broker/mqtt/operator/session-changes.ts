/** Carries out an operator's changes to sessions: through the connection if there is one, and otherwise in the store. */

import type { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { FilterResult, NewSubscription } from '../../../common/clients/clients.js';
import type { Outcome, RequestOf, SessionChange } from '../../../common/clients/requests.js';
import type { ClientKey } from '../../../common/clients/scan.js';
import { OP, type Op } from '../../../common/contract/contract.js';
import {
  type Attached,
  readAttached,
  WILL,
  writeAttach,
  writeAttachment,
  writeDetach,
} from '../../../common/contract/inbox.js';
import {
  OPTION,
  type StoredSubscription,
  writeFilters,
  writeSubscriptions,
} from '../../../common/contract/subscription.js';
import { parseFilter } from '../../../common/topic/topic.js';
import { REASON } from '../../codec/codec.js';
import { AMOUNT } from '../../tenants/tenants.js';
import { explainRefusals } from '../connection/reason-string.js';
import type { TenantAccount } from '../policy/account.js';
import type { Shard } from '../shard.js';
import { unsupported } from '../subscriptions/grant.js';
import { subscribeFor } from '../subscriptions/subscribe.js';
import { Unsubscribing } from '../subscriptions/unsubscribe.js';
import { call, STORE_UNAVAILABLE } from './calls.js';

type Change = SessionChange['change'];
type Changed = Outcome<FilterResult[]>;

export function kick({ sessions }: Shard, { clients, reason, serverReference }: RequestOf<'kick'>): number {
  const connected = clients.flatMap(key => sessions.get(key) ?? []);
  for (const { connection } of connected) connection.kick(reason, serverReference);
  return connected.length;
}

export function filterResult(
  kind: 'subscribe' | 'unsubscribe',
  filter: string,
  reasonCode: number,
): FilterResult {
  const absent =
    reasonCode === REASON.noSubscriptionExisted ? 'there was no such subscription' : 'unsubscribed';
  const success = kind === 'subscribe' ? `granted at QoS ${reasonCode}` : absent;
  return { filter, reasonCode, reason: explainRefusals([reasonCode]) ?? success };
}

function changed(change: Change, codes: readonly number[]): Changed {
  if (change.kind === 'end') return { kind: 'ok', value: [] };
  const filters =
    change.kind === 'subscribe' ? change.subscriptions.map(({ filter }) => filter) : change.filters;
  return { kind: 'ok', value: filters.map((filter, at) => filterResult(change.kind, filter, codes[at]!)) };
}

/** Changes a connected session as its client could. Returns null if the client is not connected to this shard. */
export function changeConnected(shard: Shard, request: SessionChange): Promise<Changed> | null {
  const session = shard.sessions.get(request);
  if (session === undefined) return null;
  const { change } = request;
  const { connection } = session;
  return new Promise(resolve => {
    if (change.kind === 'end') {
      session.expirySeconds = 0;
      connection.kick('the session is ended by the operator');
      shard.sessions.closing.begin(connection.id);
      shard.sessions.closing.hurry(connection.id);
      return shard.sessions.closing.whenGone(connection.id, () => resolve(changed(change, [])));
    }
    const done = (codes: readonly number[]) =>
      resolve(
        session.ended
          ? { kind: 'conflict', message: 'the client disconnected during the change; try again' }
          : changed(change, codes),
      );
    if (change.kind === 'subscribe') return subscribeFor(session, change.subscriptions, 0, done);
    const { filters } = change;
    const step = new Unsubscribing(
      session,
      { kind: 'unsubscribe', packetId: 0, userProperties: [], filters },
      0,
    );
    step.onFinished = done;
    session.onControl(step);
  });
}

/**
 * Changes a stored session by taking the steps of a connection: it claims the client id, attaches, and detaches again.
 * A client that connects meanwhile waits for the release of its id, and one that has just connected is taken over.
 */
export function changeStored(shard: Shard, request: RequestOf<'changeStored'>): Promise<Changed> {
  return withClientId(shard, request, () => attachAndChange(shard, request));
}

/** Holds a client id while `change` runs. */
export async function withClientId<T>(
  shard: Shard,
  { tenant, clientId }: ClientKey,
  change: () => Promise<Outcome<T>>,
): Promise<Outcome<T>> {
  const ownership = { tenant, clientId, connection: shard.server.connections.nextId() };
  shard.sessions.closing.begin(ownership.connection);
  try {
    const isClaimed = await new Promise<boolean>(resolve => {
      shard.sessions.clientIds.claim(ownership, {
        onClaimed: outcome => resolve(outcome === true),
        onClaimLost: () => resolve(false),
      });
      shard.turns.endTurn();
    });
    if (isClaimed) return await change();
    return { kind: 'conflict', message: 'the client is just connecting; try again' };
  } finally {
    shard.sessions.releaseClientId(ownership);
    shard.turns.endTurn();
  }
}

function accept(_body: ByteReader): true {
  return true;
}

async function attachAndChange(shard: Shard, request: RequestOf<'changeStored'>): Promise<Changed> {
  const { tenant, clientId, change } = request;
  const store = shard.router.storeOf(tenant);
  const cleanStart = change.kind === 'end';
  const expirySeconds = cleanStart ? 0 : request.expirySeconds;
  const attach = {
    tenant,
    clientId,
    cleanStart,
    expirySeconds,
    nowMs: shard.turns.clusterMs(),
    hasWill: false,
  };
  const attached = await call(
    shard,
    store,
    OP.INBOX_ATTACH,
    frame => writeAttach(frame, attach),
    readAttached,
  );
  if (attached === undefined) return STORE_UNAVAILABLE;
  if (change.kind === 'end') return changed(change, []);
  const { attachment, sessionPresent } = attached;
  const send = (op: Op, write: (frame: ByteWriter) => void) => call(shard, store, op, write, accept);
  const { op, codes, write } =
    change.kind === 'subscribe'
      ? subscribing(shard.tenants.accountOf(tenant), attached, change.subscriptions)
      : unsubscribing(attached, change.filters);
  const isStored = sessionPresent && (await send(op, frame => write(writeAttachment(frame, attachment))));
  // The earlier time of detaching keeps the session's expiry. A session that this attach has created ends again.
  const detach = {
    attachment,
    expirySeconds: sessionPresent ? expirySeconds : 0,
    nowMs: request.detachedAtMs,
    will: WILL.DISCARD,
    sentSeq: 0,
  };
  await send(OP.INBOX_DETACH, frame => writeDetach(frame, detach));
  if (!sessionPresent) return { kind: 'not-found', message: 'the session has just ended' };
  return isStored ? changed(change, codes) : STORE_UNAVAILABLE;
}

interface StoreRequest {
  readonly op: Op;
  readonly codes: readonly number[];
  write(frame: ByteWriter): void;
}

/** The client's permissions are unknown here. They are applied when it resumes the session (mqtt/subscriptions/recheck.ts). */
function subscribing(
  account: TenantAccount,
  attached: Attached,
  requests: readonly NewSubscription[],
): StoreRequest {
  const { features, limits, topicLimits } = account.policy;
  const filters = new Set(attached.subscriptions.map(({ filter }) => filter));
  const granted: StoredSubscription[] = [];
  const codes = requests.map(({ filter, qos = 0, noLocal, retainAsPublished }) => {
    const refusal = unsupported(features, parseFilter(filter, topicLimits));
    if (refusal !== 0) return refusal;
    const hasCapacity = () =>
      filters.size < limits.subscriptionsPerSessionMax && account.admitStored(AMOUNT.SUBSCRIPTIONS);
    if (!filters.has(filter) && !hasCapacity()) return REASON.quotaExceeded;
    const code = Math.min(qos, limits.qosMax);
    const options =
      code | (noLocal ? OPTION.NO_LOCAL : 0) | (retainAsPublished ? OPTION.RETAIN_AS_PUBLISHED : 0);
    filters.add(filter);
    granted.push({ filter, options, subscriptionId: 0 });
    return code;
  });
  return { op: OP.INBOX_SUBSCRIBE, codes, write: frame => writeSubscriptions(frame, granted) };
}

function unsubscribing({ subscriptions }: Attached, filters: readonly string[]): StoreRequest {
  const present = new Set(subscriptions.map(({ filter }) => filter));
  const removed = filters.filter(filter => present.has(filter));
  const codes = filters.map(filter =>
    present.delete(filter) ? REASON.success : REASON.noSubscriptionExisted,
  );
  return { op: OP.INBOX_UNSUBSCRIBE, codes, write: frame => writeFilters(frame, removed) };
}
