import { z } from 'zod';
import { ok, refusal } from '../../control/response.js';
import { route } from '../../control/route.js';
import type { NodeStats, StatsSource } from '../../ops/monitor/monitor.js';
import { VIEWING_CLUSTER } from '../../ops/route-kinds.js';

const node = z.object({
  node: z.string(),
  node_status: z.enum(['running', 'stopped']).describe('A node that did not answer counts as stopped.'),
  version: z.string().optional(),
  edition: z.string(),
  role: z.string(),
});

/** EMQX's exporter cannot read fractions, so the rates are whole numbers too. */
const current = z.object({
  connections: z.int(),
  live_connections: z.int(),
  disconnected_durable_sessions: z.int(),
  subscriptions: z.int(),
  retained_msg_count: z.int(),
  received_msg_rate: z.int(),
  sent_msg_rate: z.int(),
  dropped_msg_rate: z.int(),
});

const statistics = z.record(z.string(), z.union([z.number(), z.string()]));

export function emqxNodeRoutes(source: StatsSource) {
  return [
    route({
      ...VIEWING_CLUSTER,
      path: '/api/v5/nodes',
      summary: 'List the nodes, as EMQX does',
      response: z.array(node),
      handle: async () => ok(await rowsOf(source)),
    }),
    route({
      ...VIEWING_CLUSTER,
      path: '/api/v5/nodes/:node',
      summary: 'Get a node, as EMQX does',
      params: z.object({ node: z.string() }),
      response: node,
      handle: async ({ params }) => {
        const found = (await rowsOf(source)).find(row => row.node === params.node);
        return found === undefined ? refusal(404, 'no node has this name') : ok(found);
      },
    }),
    statisticsRoute(
      source,
      'stats',
      'Get the numbers of clients, subscriptions and retained messages, as EMQX does',
    ),
    route({
      ...VIEWING_CLUSTER,
      path: '/api/v5/monitor_current',
      summary: "Get the cluster's present amounts and message rates, as EMQX does",
      response: current,
      handle: async () => {
        const { total } = await source.stats();
        return ok({
          connections: total.connections + total.offlineSessions,
          live_connections: total.connections,
          disconnected_durable_sessions: total.offlineSessions,
          subscriptions: total.subscriptions,
          retained_msg_count: total.retainedMessages,
          received_msg_rate: Math.round(total.messagesReceivedRate),
          sent_msg_rate: Math.round(total.messagesSentRate),
          dropped_msg_rate: Math.round(total.messagesDroppedRate),
        });
      },
    }),
    statisticsRoute(source, 'metrics', 'Get the counters of packets and messages, as EMQX does'),
    route({
      method: 'GET',
      path: '/api/v5/status',
      summary: 'Tell whether the asked node is ready, as EMQX does',
      role: 'public',
      scope: 'none',
      contentType: 'text/plain',
      query: z.object({ format: z.enum(['text', 'json']).default('text') }),
      response: z.object({ node_name: z.string(), broker_status: z.string(), app_status: z.string() }),
      handle: ({ query }) => {
        const [status, state] = source.isReady() ? [200, 'running'] : [503, 'not_running'];
        if (query.format === 'json')
          return { status, body: { node_name: source.name, broker_status: 'started', app_status: state } };
        return {
          status,
          contentType: 'text/plain',
          bytes: Buffer.from(`Node ${source.name} is started\nemqx is ${state}`),
        };
      },
    }),
  ];
}

async function rowsOf(source: StatsSource): Promise<z.infer<typeof node>[]> {
  const { responses, missing } = await source.all();
  const rows = [
    ...responses.map(({ name, value }) => rowOf(name, value)),
    ...missing.map(name => rowOf(name, undefined)),
  ];
  return rows.sort((one, other) => (one.node < other.node ? -1 : 1));
}

function rowOf(name: string, stats: NodeStats | undefined): z.infer<typeof node> {
  const status = stats === undefined ? 'stopped' : 'running';
  return {
    ...stats?.resources,
    node: name,
    node_status: status,
    version: stats?.state.figures.version,
    edition: 'Opensource',
    role: 'core',
  };
}

function statisticsRoute<Kind extends 'stats' | 'metrics'>(source: StatsSource, kind: Kind, summary: string) {
  return route({
    ...VIEWING_CLUSTER,
    path: `/api/v5/${kind}`,
    summary,
    query: z.object({ aggregate: z.stringbool().default(false) }),
    response: z.union([statistics, z.array(statistics)]),
    handle: async ({ query }) => {
      const responded = (await source.all()).responses.map(({ name, value }) => ({ name, own: value[kind] }));
      if (!query.aggregate) return ok(responded.map(({ name, own }) => ({ node: name, ...own })));
      const sums: Record<string, number> = {};
      // Each node counts the retained messages of its own replicas, so a sum would count them several times.
      for (const [name, value] of responded.flatMap(({ own }) => Object.entries(own)))
        sums[name] = name.startsWith('retained.')
          ? Math.max(sums[name] ?? 0, value)
          : (sums[name] ?? 0) + value;
      return ok(sums);
    },
  });
}
