import {
  type Clients,
  ClientsError,
  type NewMessage,
  type Ranking,
  type Scope,
} from '../../../common/clients/clients.js';
import { EVERY_TOPIC } from '../../../common/contract/retain.js';
import {
  checkClientFilter,
  checkCount,
  checkMessage,
  checkRequest,
  checkRetainedFilter,
  checkSubscription,
  checkText,
  checkTopic,
  checkWhole,
  demand,
} from './checks.js';
import { explain } from './explain.js';
import { getClient, listClients, listSubscriptions, rankClients } from './listing.js';
import {
  deleteDelayed,
  deleteRetained,
  deleteStaleRetained,
  deleteStep,
  getDelayed,
  getRetained,
  listChildren,
  listDelayed,
  listQueue,
  listRetained,
  listStaleRetained,
  publish,
} from './messages.js';
import { type ClusterAccess, RequestContext, tenantIn } from './request-context.js';
import { changeSession, endAbandoned, kickClients, passSessions } from './steering.js';
import { TopicRights } from './topic-rights.js';

const RANKED_MAX = 100;
/** The largest Remaining Length of a packet (MQTT 5, 2.1.4). */
const PAYLOAD_BYTES_MAX = 268_435_455;

/** Implements {@link Clients}. Each request is checked, and then gets a `RequestContext` of its own. */
export function clusterClients(access: ClusterAccess): Clients {
  return { ...reading(access), ...steering(access), ...messaging(access) };
}

/** Checks the common fields of a request, and creates its context. */
function begin(access: ClusterAccess, request: Parameters<typeof checkRequest>[0]): RequestContext {
  checkRequest(request);
  return new RequestContext(access);
}

function reading(access: ClusterAccess) {
  const { limits } = access;
  const rank = async (query: Ranking, of: 'queuedMessages' | 'delayMs') => {
    checkWhole('limit', query.limit, 1, RANKED_MAX);
    return rankClients(begin(access, query), query, of);
  };
  return {
    async list(query) {
      checkClientFilter(query);
      return listClients(new RequestContext(access), query);
    },
    get: async client => getClient(begin(access, client), client),
    queue: async query => listQueue(begin(access, query), query),
    async subscriptions(query) {
      if (query.topic !== undefined) checkTopic(query.topic, limits);
      checkText('the filter', query.filter);
      return listSubscriptions(begin(access, query), query);
    },
    largestQueues: query => rank(query, 'queuedMessages'),
    slowestSubscribers: query => rank(query, 'delayMs'),
    async receivers(query) {
      checkTopic(query.topic, limits);
      return listSubscriptions(
        begin(access, query),
        { ...query, tenant: tenantIn(query) },
        ({ denied }) => !denied,
      );
    },
    async explain(request) {
      checkTopic(request.topic, limits);
      checkWhole('qos', request.qos, 0, 2);
      checkWhole('payloadBytes', request.payloadBytes, 0, PAYLOAD_BYTES_MAX);
      return explain(begin(access, request), request);
    },
  } satisfies Partial<Clients>;
}

function steering(access: ClusterAccess) {
  return {
    async kick(filter, options = {}) {
      checkClientFilter(filter);
      checkText('the server reference', options.serverReference);
      demand(
        (options.reason?.length ?? 0) <= REASON_LENGTH_MAX,
        `the reason has more than ${REASON_LENGTH_MAX} characters`,
      );
      checkText('the reason', options.reason);
      return kickClients(new RequestContext(access), filter, options);
    },
    async endSession(client) {
      await changeSession(begin(access, client), client, { kind: 'end' });
    },
    async shortenExpiry(client, seconds) {
      await changeSession(begin(access, client), client, { kind: 'unsubscribe', filters: [] }, seconds);
    },
    async endAbandoned(request) {
      if (request.topic !== undefined) checkTopic(request.topic, access.limits);
      return endAbandoned(begin(access, request), request);
    },
    async passSessions(request) {
      const { tenant, from, to, clientIds } = request;
      checkClientFilter({ tenant, clientIds });
      demand(from !== undefined || clientIds !== undefined, 'name the present owner, or the client ids');
      checkText('the present owner', from);
      checkText('the new owner', to);
      return passSessions(new RequestContext(access), request);
    },
    async subscribe(client, subscriptions) {
      checkCount('subscriptions', subscriptions);
      for (const subscription of subscriptions) checkSubscription(subscription);
      return changeSession(begin(access, client), client, { kind: 'subscribe', subscriptions });
    },
    async unsubscribe(client, filters) {
      checkCount('filters', filters);
      for (const filter of filters) checkText('a filter', filter);
      return changeSession(begin(access, client), client, { kind: 'unsubscribe', filters });
    },
  } satisfies Partial<Clients>;
}

const REASON_LENGTH_MAX = 500;

function messaging(access: ClusterAccess) {
  const { limits } = access;
  const checkNumbered = (message: NewMessage, at: number, all: readonly NewMessage[]) => {
    try {
      checkMessage(message, limits);
    } catch (error) {
      if (all.length === 1 || !(error instanceof ClientsError)) throw error;
      throw new ClientsError('invalid', `message ${at + 1}: ${error.message}`);
    }
  };
  const checkDeletion = ({ filter, ...scope }: Scope & { readonly filter: string }) => {
    checkRetainedFilter(filter, limits);
    demand(!filter.startsWith('$SYS/'), 'only the broker changes the topics below $SYS/');
    // A client deletes a retained message by publishing an empty one.
    new TopicRights(access.records, scope).require({ action: 'publish', topic: filter, retain: true });
  };
  return {
    async publish(request) {
      checkCount('messages', request.messages);
      request.messages.forEach(checkNumbered);
      return publish(begin(access, request), request);
    },
    async retained(query) {
      checkRetainedFilter(query.filter ?? '#', limits);
      return listRetained(begin(access, query), query);
    },
    async getRetained(name) {
      checkTopic(name.topic, limits);
      return getRetained(begin(access, name), name);
    },
    async deleteRetained(request) {
      checkDeletion(request);
      return deleteRetained(begin(access, request), request);
    },
    async staleRetained(query) {
      checkRetainedFilter(query.filter, limits);
      return listStaleRetained(begin(access, query), query);
    },
    async deleteStaleRetained(query) {
      checkDeletion(query);
      return deleteStaleRetained(begin(access, query), query);
    },
    async deleteStep(query) {
      if (query.kind === 'delayed') checkRetainedFilter(query.filter, limits);
      else checkDeletion(query);
      return deleteStep(begin(access, query), query);
    },
    clearRetained: async scope => deleteRetained(begin(access, scope), { ...scope, filter: EVERY_TOPIC }),
    async delayed(query) {
      if (query.filter !== undefined) checkRetainedFilter(query.filter, limits);
      return listDelayed(begin(access, query), query);
    },
    getDelayed: async name => getDelayed(begin(access, name), name),
    async deleteDelayed(request) {
      if (request.filter !== undefined) checkRetainedFilter(request.filter, limits);
      return deleteDelayed(begin(access, request), request);
    },
    async retainedChildren(query) {
      // The first level of a topic may be empty, although a whole topic may not.
      if (query.parent) checkTopic(query.parent, limits, 'the parent');
      return listChildren(begin(access, query), query);
    },
  } satisfies Partial<Clients>;
}
