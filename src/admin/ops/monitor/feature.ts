import { loadavg, totalmem } from 'node:os';
import { z } from 'zod';
import { hasDataFiles } from '../../../broker/config/cluster.js';
import { everyTick } from '../../../common/base/io/every-tick.js';
import { residentBytes } from '../../../common/base/io/resident-memory.js';
import {
  ACL_DENIALS,
  AUTH_RESULT,
  AUTH_RESULTS,
  BYTES_RECEIVED,
  BYTES_SENT,
  CONNECTIONS_MAX,
  CONNECTS,
  DELIVERIES,
  DISCONNECTS,
  DROP,
  DROPS,
  PACKETS_RECEIVED,
  PACKETS_SENT,
  PUBLISHES,
  RETAINED,
  ROUTES,
  SESSIONS,
  SUBSCRIPTIONS,
  total,
} from '../../../common/base/metrics.js';
import type { Closable } from '../../../common/base/scope.js';
import { type FeatureContext, feature, type Hooks } from '../../control/control.js';
import { NOTHING, nodeRequest, objectOf, type Responses } from '../../control/nodes.js';
import { tenantsFeature } from '../tenants/feature.js';
import { isWindow, type Series, windowOf } from './history.js';
import { HistoryFile } from './history-file.js';
import { alarmFindings, compactionFindings, fullDiskFindings, mergeHistory, mergeStats } from './merge.js';
import { STATISTIC_NAMES } from './meter.js';
import type { NodeState, NodeStats, StatsSource } from './monitor.js';
import type { HistoryReport, StatsReport } from './reports.js';
import { all, CONNECTED_KINDS, Sampler, type Span } from './sampler.js';
import { announceSys } from './sys-topics.js';
import { FILLING_QUEUES, FULL_QUEUE, LOSS, OFFLINE_SESSIONS } from './thread.js';

const SAMPLE_MS = 1_000;
const PUBLISH = 3;

const one = (index: number): Span => [index, 1];

/** In EMQX, `connections` includes the sessions without a connection, and `live_connections` does not. */
const AMOUNTS: Readonly<Record<string, Span>> = {
  connections: all(SESSIONS),
  live_connections: [SESSIONS, CONNECTED_KINDS],
  sessions: all(SESSIONS),
  subscriptions: all(SUBSCRIPTIONS),
  subscribers: all(SUBSCRIPTIONS),
  topics: all(ROUTES),
  retained: all(RETAINED),
};

const COUNTERS: Readonly<Record<string, Span>> = {
  'bytes.received': all(BYTES_RECEIVED),
  'bytes.sent': all(BYTES_SENT),
  'packets.received': all(PACKETS_RECEIVED),
  'packets.sent': all(PACKETS_SENT),
  'packets.publish.received': one(PACKETS_RECEIVED + PUBLISH),
  'packets.publish.sent': one(PACKETS_SENT + PUBLISH),
  'messages.received': all(PUBLISHES),
  'messages.sent': all(DELIVERIES),
  'messages.qos0.received': one(PUBLISHES),
  'messages.qos0.sent': one(DELIVERIES),
  'messages.qos1.received': one(PUBLISHES + 1),
  'messages.qos1.sent': one(DELIVERIES + 1),
  'messages.qos2.received': one(PUBLISHES + 2),
  'messages.qos2.sent': one(DELIVERIES + 2),
  'messages.dropped': one(DROPS + DROP.NO_RECEIVER),
  // This span holds the drops for a full queue, a slow consumer, an expired message and a too large one.
  'delivery.dropped': [DROPS + DROP.QUEUE_FULL, DROP.TOO_LARGE - DROP.QUEUE_FULL + 1],
  'client.connected': all(CONNECTS),
  'client.disconnected': all(DISCONNECTS),
  'authentication.success': one(AUTH_RESULTS + AUTH_RESULT.ACCEPTED),
  'authentication.failure': one(AUTH_RESULTS + AUTH_RESULT.REFUSED),
  'authorization.deny': all(ACL_DENIALS),
};

const statistics = z.record(z.string(), z.number());
const nodeStats = z.object({
  state: objectOf<NodeState>().refine(
    ({ figures, stores, alarms }) => figures && [stores, alarms].every(Array.isArray),
  ),
  resources: statistics,
  stats: statistics,
  metrics: statistics,
});
const historyWindow = z
  .object({ stepMs: z.number(), firstStep: z.number(), steps: z.number() })
  .refine(isWindow);
const series = objectOf<Series>().refine(one => STATISTIC_NAMES.every(name => Array.isArray(one[name])));

export const monitorFeature = feature({
  name: 'monitor',
  start: context => new ClusterStats(context),
  routes: async stats => (await import('./routes.js')).monitorRoutes(stats),
  findings: async stats => {
    const states = await stats.states();
    return [...alarmFindings(states), ...compactionFindings(states), ...fullDiskFindings(states)];
  },
});

/** Reports this node's figures, also under EMQX's names, and collects those of the other nodes. */
export class ClusterStats implements StatsSource, Hooks {
  readonly name: string;
  private readonly context: FeatureContext;
  private readonly sampler: Sampler;
  private readonly requests;
  private readonly amounts: Record<string, number> = {};
  private readonly sampling = everyTick(SAMPLE_MS, () => {
    this.sampleAmounts();
    this.sampler.sample();
    void this.historyFile?.saveIfDue();
  });
  private historyFile: HistoryFile | undefined;
  private lastSave: Promise<void> | undefined;
  private sys: Closable | undefined;

  constructor(context: FeatureContext) {
    const { nodes, threads, use } = context;
    this.context = context;
    this.name = nodes.self.name;
    this.sampler = new Sampler(context, () => use(tenantsFeature).exchange.total);
    this.requests = nodes.serve('stats', {
      read: nodeRequest({ request: NOTHING, response: nodeStats, handle: () => this.own() }),
      history: nodeRequest({
        request: historyWindow,
        response: series,
        handle: async window => {
          await this.historyFile?.load();
          return this.sampler.history.read(window);
        },
      }),
    });
    threads.onReport(FULL_QUEUE, queue => this.sampler.alarms.noteFullQueue(queue));
    threads.onReport(LOSS, loss => this.sampler.alarms.noteLoss(loss));
    threads.onReport(OFFLINE_SESSIONS, report => this.sampler.alarms.noteOfflineSessions(report));
    threads.onReport(FILLING_QUEUES, queues => this.sampler.alarms.noteFillingQueues(queues));
  }

  open(): void {
    const { config, env, node, threads } = this.context;
    const isDiskFull = () => node.fullDisk() !== undefined;
    if (hasDataFiles(config))
      this.historyFile = new HistoryFile(config.node.dataDir, this.sampler.history, env, isDiskFull);
    const [publisher] = threads.mqtt;
    if (publisher === undefined) return;
    const send = (bytes: Uint8Array, end: number) => threads.sendFrame(publisher, bytes, end);
    this.sys = announceSys(config.sys.intervalSeconds, threads.blocks, send, () => this.context.time.nowMs());
  }

  isReady(): boolean {
    return this.context.node.status().ready;
  }

  all(): Promise<Responses<NodeStats>> {
    return this.requests.read.requestAll({});
  }

  async states(): Promise<Responses<NodeState>> {
    const all = await this.all();
    return { ...all, responses: all.responses.map(node => ({ ...node, value: node.value.state })) };
  }

  async stats(): Promise<StatsReport> {
    return mergeStats(await this.states(), this.context.env.clock.wallMs());
  }

  async history(seconds: number): Promise<HistoryReport> {
    const window = windowOf(seconds, this.context.env.clock.wallMs());
    return mergeHistory(await this.requests.history.requestAll(window), window);
  }

  private sampleAmounts(): void {
    const { amounts } = this;
    const { blocks } = this.context.threads;
    for (const [name, span] of Object.entries(AMOUNTS)) {
      const count = total(blocks, ...span);
      amounts[`${name}.count`] = count;
      amounts[`${name}.max`] = Math.max(amounts[`${name}.max`] ?? 0, count);
    }
  }

  private own(): NodeStats {
    this.sampleAmounts();
    const { blocks } = this.context.threads;
    const [load1 = 0, load5 = 0, load15 = 0] = loadavg();
    const resources = {
      uptime: Math.round(process.uptime() * 1_000),
      connections: total(blocks, ...AMOUNTS.connections!),
      live_connections: total(blocks, ...AMOUNTS.live_connections!),
      max_fds: total(blocks, CONNECTIONS_MAX),
      load1,
      load5,
      load15,
      memory_total: totalmem(),
      memory_used: residentBytes(),
    };
    const metrics = Object.entries(COUNTERS).map(([name, span]) => [name, total(blocks, ...span)]);
    return {
      state: this.sampler.state(),
      resources,
      stats: { ...this.amounts },
      metrics: Object.fromEntries(metrics),
    };
  }

  /** The history is saved here, because the node has given up its data directory when the features close. */
  stop(): void {
    this.lastSave = this.historyFile?.close();
    this.historyFile = undefined;
  }

  async close(): Promise<void> {
    void this.sampling.close();
    void this.sys?.close();
    await this.lastSave;
  }
}
