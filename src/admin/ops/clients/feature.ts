/** Carries the questions of `Clients` (clients/clients.ts) to the threads of all nodes. */

import { z } from 'zod';
import type { Config } from '../../../broker/config/config.js';
import { ClientsError } from '../../../common/clients/clients.js';
import {
  condense,
  type DescribeRequest,
  isForStores,
  isSingleMessage,
  RESPONSE_MS_MAX,
  type ThreadRequest,
  timeoutMsOf,
} from '../../../common/clients/requests.js';
import { type FeatureContext, feature } from '../../control/control.js';
import { nodeRequest, objectOf } from '../../control/nodes.js';
import type { Threads, WorkerThread } from '../../control/threads.js';
import { devicesFeature } from '../devices/feature.js';
import { recordsFeature } from '../records/feature.js';
import { absentHolders } from '../storage/holes.js';
import type { ClientLimits } from './checks.js';
import { clusterClients } from './cluster-clients.js';
import { datedClients } from './dated-clients.js';
import type { ClusterAccess } from './request-context.js';
import { CLIENTS_REQUEST } from './thread-messages.js';

export const clientsFeature = feature({
  name: 'clients',
  start(context) {
    const access = connect(context);
    return { access, clients: datedClients(clusterClients(access), () => context.time.dates) };
  },
  routes: async ({ clients }) => [
    ...(await import('./routes.js')).clientRoutes(clients),
    ...(await import('./message-routes.js')).messageRoutes(clients),
  ],
});

/** The response lists the responses of the threads. */
const REQUEST_SCHEMAS = {
  request: z.object({
    kind: z.string(),
    request: objectOf(),
    isFirst: z.boolean(),
  }) as z.ZodType as z.ZodType<ThreadRequest>,
  response: z.array(z.unknown()).readonly(),
  isOnce: true,
};

function connect({ config, env, time, nodes, threads, groups, use }: FeatureContext): ClusterAccess {
  const ofAllThreads = async (requested: ThreadRequest) => {
    const responses = await requestFromThreads(
      threads,
      [...threads.mqtt, ...(isForStores(requested) ? threads.stores : [])],
      requested,
    );
    if (requested.kind === 'describe') {
      const { clients } = requested.request as DescribeRequest;
      responses?.push({ items: use(devicesFeature).lastDisconnects(clients) });
    }
    return responses && condense(requested, responses);
  };
  // All messages of operators pass through the first mqtt thread, which keeps them in order.
  const ofOneThread = (requested: ThreadRequest) =>
    requestFromThreads(threads, threads.mqtt.slice(0, 1), requested);
  const hasMqtt = config.services.mqtt.enabled;
  const all = nodes.serve('clients', { ask: nodeRequest({ ...REQUEST_SCHEMAS, handle: ofAllThreads }) });
  const any = nodes.serve(
    'messages',
    { ask: nodeRequest({ ...REQUEST_SCHEMAS, handle: ofOneThread }) },
    { groups: config.rpc.groups, isResponding: hasMqtt },
  );
  return {
    clock: { clusterMs: () => time.nowMs(), monotonicMs: () => env.clock.monotonicMs() },
    limits: limitsOf(config),
    records: use(recordsFeature).records,
    nodes: () => nodes.members(),
    lost: () => nodes.lost(),
    absentHolders: () =>
      groups.all.flatMap(({ statuses, bootstrappedServices }) =>
        absentHolders(statuses.view(), bootstrappedServices),
      ),
    requestAll: (requested, among) =>
      all.ask.requestAll(requested, { among, deadlineMs: timeoutMsOf(requested) }),
    async requestAny(requested, tenant) {
      const options = { tenant, deadlineMs: timeoutMsOf(requested) };
      const result = await (hasMqtt ? any.ask.response(requested) : any.ask.requestAny(requested, options));
      if (result.kind === 'ok' && result.value.length > 0) return result.value[0];
      throw new ClientsError(
        'unavailable',
        hasMqtt || result.kind === 'ok'
          ? 'the mqtt thread is overloaded or did not answer in time'
          : `no node with the mqtt module has answered: ${result.detail}`,
      );
    },
  };
}

/** Returns the responses of the threads, or undefined if one of them gave none. */
function requestFromThreads(
  threads: Threads,
  requested: readonly WorkerThread[],
  what: ThreadRequest,
): Promise<unknown[] | undefined> {
  const method = isSingleMessage(what) ? 'requestWithOthers' : 'request';
  const responses = requested.map(thread => threads[method](thread, CLIENTS_REQUEST, what, RESPONSE_MS_MAX));
  return Promise.all(responses).catch(() => undefined);
}

function limitsOf({ limits, features }: Config): ClientLimits {
  return {
    topics: {
      levelsMax: limits.topicLevelsMax,
      levelBytesMax: limits.topicLevelBytesMax,
      topicBytesMax: limits.topicBytesMax,
    },
    // A reload changes these three.
    get packetBytesMax() {
      return limits.packetBytesMax;
    },
    get qosMax() {
      return limits.qosMax;
    },
    get retain() {
      return features.retain;
    },
  };
}
