/** Carries the questions of `Clients` (clients/clients.ts) to the threads of all nodes. */
import { z } from 'zod';
import { ClientsError } from '../../clients/clients.js';
import {
  ANSWER_MS_MAX,
  condense,
  isForStores,
  type ThreadRequest,
  timeoutMsOf,
} from '../../clients/requests.js';
import type { Config } from '../../config/config.js';
import { type FeatureContext, feature } from '../../control/control.js';
import { objectOf, question } from '../../control/nodes.js';
import type { Threads, WorkerThread } from '../../control/threads.js';
import { absentHolders } from '../storage/holes.js';
import type { ClientLimits } from './checks.js';
import { clusterClients } from './cluster-clients.js';
import type { ClusterAccess } from './request-context.js';
import { CLIENTS_QUESTION } from './thread-messages.js';

export const clientsFeature = feature({
  name: 'clients',
  start(context) {
    const access = connect(context);
    return { access, clients: clusterClients(access) };
  },
  routes: async ({ clients }) => [
    ...(await import('./routes.js')).clientRoutes(clients),
    ...(await import('./message-routes.js')).messageRoutes(clients),
  ],
});

/** The answer holds those of the asked threads. */
const ASKING = {
  request: z.object({
    kind: z.string(),
    request: objectOf(),
    isFirst: z.boolean(),
  }) as z.ZodType as z.ZodType<ThreadRequest>,
  answer: z.array(z.unknown()).readonly(),
  isOnce: true,
};

function connect({ config, env, nodes, threads, groups }: FeatureContext): ClusterAccess {
  const ofAllThreads = async (asked: ThreadRequest) => {
    const answers = await askThreads(
      threads,
      [...threads.mqtt, ...(isForStores(asked) ? threads.stores : [])],
      asked,
    );
    return answers && condense(asked, answers);
  };
  // All messages of operators pass through the first mqtt thread, which keeps them in order.
  const ofOneThread = (asked: ThreadRequest) => askThreads(threads, threads.mqtt.slice(0, 1), asked);
  const hasMqtt = config.services.mqtt.enabled;
  const all = nodes.serve('clients', { ask: question({ ...ASKING, handle: ofAllThreads }) });
  const any = nodes.serve(
    'messages',
    { ask: question({ ...ASKING, handle: ofOneThread }) },
    { groups: config.rpc.groups, isAnswering: hasMqtt },
  );
  return {
    clock: env.clock,
    limits: limitsOf(config),
    nodes: () => nodes.members(),
    lost: () => nodes.lost(),
    absentHolders: () =>
      groups.all.flatMap(({ statuses, bootstrappedServices }) =>
        absentHolders(statuses.view(), bootstrappedServices),
      ),
    askAll: (asked, among) => all.ask.askAll(asked, { among, deadlineMs: timeoutMsOf(asked) }),
    async askAny(asked, tenant) {
      const options = { tenant, deadlineMs: timeoutMsOf(asked) };
      const result = await (hasMqtt ? any.ask.answer(asked) : any.ask.askAny(asked, options));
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

/** Returns the answers of the threads, or undefined if one of them gave none. */
function askThreads(
  threads: Threads,
  asked: readonly WorkerThread[],
  what: ThreadRequest,
): Promise<unknown[] | undefined> {
  const answers = asked.map(thread => threads.ask(thread, CLIENTS_QUESTION, what, ANSWER_MS_MAX));
  return Promise.all(answers).catch(() => undefined);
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
