import { loadavg, totalmem } from 'node:os';
import type { Clock } from '../../base/env.js';
import { everyTick } from '../../base/io/every-tick.js';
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
} from '../../base/metrics.js';
import type { Closable } from '../../base/scope.js';
import type { BridgeStatus } from '../../contract/bridges.js';
import type { FullQueue } from '../../contract/events.js';
import type { ClusterContext, ClusterPart } from '../../control/cluster.js';
import type { RpcResult } from '../../rpc/failure.js';
import type { Reply } from '../../rpc/handler.js';
import type { Rpc } from '../../rpc/rpc.js';
import type { HostId } from '../../underlay/message.js';
import { serverIdOf } from '../members/node-service.js';
import { type HistoryWindow, type Series, windowOf } from './history.js';
import { mergeAlarms, mergeHistory, mergeStats } from './merge.js';
import type { NodeAnswer, NodeState } from './monitor.js';
import type { AlarmsReport, HistoryReport, StatsReport } from './reports.js';
import { all, CONNECTED_KINDS, type SampledNode, Sampler, type Span } from './sampler.js';
import { type NodeStats, type StatsSource, statsService } from './stats-service.js';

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

export interface StatsOptions extends SampledNode {
  readonly isReady: () => boolean;
  readonly bridges?: () => readonly BridgeStatus[];
}

/** Reports this node's figures, also under EMQX's names, and collects those of the other nodes. */
export class ClusterStats implements StatsSource, ClusterPart, Closable {
  readonly name: string;
  readonly isReady: () => boolean;
  private readonly bridges: StatsOptions['bridges'];
  private readonly lost: () => readonly string[];
  private readonly clock: Clock;
  private readonly sampler: Sampler;
  private readonly amounts: Record<string, number> = {};
  private readonly sampling = everyTick(SAMPLE_MS, () => {
    this.sampleAmounts();
    this.sampler.sample();
  });
  private context: ClusterContext | undefined;

  /** `lost` returns the names of the nodes that have failed and not returned. */
  constructor(options: StatsOptions, lost: () => readonly string[]) {
    this.lost = lost;
    this.bridges = options.bridges;
    this.name = options.config.node.name;
    this.isReady = options.isReady;
    this.clock = options.env.clock;
    this.sampler = new Sampler(options);
  }

  onFullQueue(queue: FullQueue): void {
    this.sampler.alarms.noteFullQueue(queue);
  }

  join(context: ClusterContext): void {
    this.context = context;
    const handlers = {
      read: (_: unknown, reply: Reply<NodeStats>) => reply.done(this.own()),
      history: (window: HistoryWindow, reply: Reply<Series>) => reply.done(this.sampler.history.read(window)),
    };
    context.own(context.rpc.serve(statsService, handlers, { id: serverIdOf(context.self.id) }));
  }

  onAgentOutput(): void {}

  leftCluster(): void {
    this.context = undefined;
  }

  all(): Promise<NodeAnswer<NodeStats>[]> {
    return this.collect(this.own(), (rpc, host) => rpc.client(statsService).read.ask({ host }));
  }

  async stats(): Promise<StatsReport> {
    return mergeStats(await this.states(), this.clock.wallMs());
  }

  async alarms(): Promise<AlarmsReport> {
    return mergeAlarms(await this.states());
  }

  async history(seconds: number): Promise<HistoryReport> {
    const window = windowOf(seconds, this.clock.wallMs());
    const nodes = await this.collect(this.sampler.history.read(window), (rpc, host) =>
      rpc.client(statsService).history.ask({ ...window, host }),
    );
    return mergeHistory(nodes, window);
  }

  private async states(): Promise<NodeAnswer<NodeState>[]> {
    return (await this.all()).map(node => ({ ...node, answer: node.answer?.state }));
  }

  /** Asks all other nodes at once, and returns their answers together with `own`, sorted by name. */
  private async collect<T>(
    own: T,
    ask: (rpc: Rpc, host: HostId) => Promise<RpcResult<T>>,
  ): Promise<NodeAnswer<T>[]> {
    const { context } = this;
    const others = (context?.hosts() ?? []).filter(({ id }) => id !== context!.self.id);
    const asked = others.map(async ({ id, name }) => {
      const result = await ask(context!.rpc, id);
      return { name, isSelf: false, answer: result.kind === 'ok' ? result.value : undefined };
    });
    const nodes = [{ name: this.name, isSelf: true, answer: own }, ...(await Promise.all(asked))];
    const lost = [...new Set(this.lost())].filter(name => !nodes.some(node => node.name === name));
    nodes.push(...lost.map(name => ({ name, isSelf: false, answer: undefined })));
    return nodes.sort((first, second) => (first.name < second.name ? -1 : 1));
  }

  private sampleAmounts(): void {
    const { amounts } = this;
    const { blocks } = this.sampler;
    for (const [name, span] of Object.entries(AMOUNTS)) {
      const count = total(blocks, ...span);
      amounts[`${name}.count`] = count;
      amounts[`${name}.max`] = Math.max(amounts[`${name}.max`] ?? 0, count);
    }
  }

  private own(): NodeStats {
    this.sampleAmounts();
    const { blocks } = this.sampler;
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
      memory_used: process.memoryUsage.rss(),
    };
    const metrics = Object.entries(COUNTERS).map(([name, span]) => [name, total(blocks, ...span)]);
    return {
      state: this.sampler.state(),
      bridges: this.bridges?.(),
      resources,
      stats: { ...this.amounts },
      metrics: Object.fromEntries(metrics),
    };
  }

  close(): void {
    void this.sampling.close();
  }
}
