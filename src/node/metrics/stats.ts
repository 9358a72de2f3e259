import { loadavg, totalmem } from 'node:os';
import { serverIdOf } from '../../admin/node-service.js';
import { type NodeStats, type StatsSource, statsService } from '../../admin/stats-service.js';
import {
  ACL_DENIALS,
  AUTH_RESULT,
  AUTH_RESULTS,
  BYTES_RECEIVED,
  BYTES_SENT,
  CONNECTIONS_MAX,
  CONNECTS,
  type CounterBlock,
  DELIVERIES,
  DISCONNECTS,
  DROP,
  DROPS,
  METRICS,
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
import type { Reply } from '../../rpc/handler.js';
import type { ClusterContext, ClusterPart } from '../cluster/part.js';
import { packageVersion } from '../process/version.js';
import { everyTick } from '../threads/every-tick.js';

const PEAK_SAMPLE_MS = 1_000;
const PUBLISH = 3;
/** The first two kinds of sessions, transient and persistent, have a connection. */
const CONNECTED_KINDS = 2;

/** A range of values in a counter block. */
type Span = readonly [base: number, count: number];

const all = (base: number): Span => [base, METRICS.find(family => family.base === base)!.size];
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

export interface StatsOptions {
  readonly name: string;
  /** Returns the counters of all threads of this node. */
  readonly blocks: () => readonly CounterBlock[];
  readonly isReady: () => boolean;
}

/** Reports this node's counters under EMQX's names, and collects those of the other nodes. */
export class ClusterStats implements StatsSource, ClusterPart, Closable {
  readonly name: string;
  readonly isReady: () => boolean;
  private readonly blocks: () => readonly CounterBlock[];
  private readonly amounts: Record<string, number> = {};
  private readonly sampling = everyTick(PEAK_SAMPLE_MS, () => this.sample());
  private context: ClusterContext | undefined;

  constructor({ name, blocks, isReady }: StatsOptions) {
    this.name = name;
    this.blocks = blocks;
    this.isReady = isReady;
  }

  join(context: ClusterContext): void {
    this.context = context;
    const read = (_: unknown, reply: Reply<NodeStats>) => reply.done(this.own());
    context.own(context.rpc.serve(statsService, { read }, { id: serverIdOf(context.self.id) }));
  }

  onAgentOutput(): void {}

  leftCluster(): void {
    this.context = undefined;
  }

  async all(): ReturnType<StatsSource['all']> {
    const { context } = this;
    const others = (context?.hosts() ?? []).filter(({ id }) => id !== context!.self.id);
    const asked = others.map(async ({ id, name }) => {
      const answer = await context!.rpc.client(statsService).read.ask({ host: id });
      return { name, stats: answer.kind === 'ok' ? answer.value : undefined };
    });
    const nodes = [{ name: this.name, stats: this.own() }, ...(await Promise.all(asked))];
    return nodes.sort((first, second) => (first.name < second.name ? -1 : 1));
  }

  private sample(): void {
    const { amounts } = this;
    const blocks = this.blocks();
    for (const [name, span] of Object.entries(AMOUNTS)) {
      const count = total(blocks, ...span);
      amounts[`${name}.count`] = count;
      amounts[`${name}.max`] = Math.max(amounts[`${name}.max`] ?? 0, count);
    }
  }

  private own(): NodeStats {
    this.sample();
    const blocks = this.blocks();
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
      version: packageVersion(),
      resources,
      stats: { ...this.amounts },
      metrics: Object.fromEntries(metrics),
    };
  }

  close(): void {
    void this.sampling.close();
  }
}
