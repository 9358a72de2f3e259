import { getHeapStatistics } from 'node:v8';
import type { Env } from '../../base/env.js';
import { packageVersion } from '../../base/io/version.js';
import {
  ALARMS,
  BYTES_RECEIVED,
  BYTES_SENT,
  type CounterBlock,
  DELIVERIES,
  DROP,
  DROPS,
  HEAP_BYTES,
  LED_QUEUED,
  LINK_DROPS,
  LOOP_UTILIZATION,
  METRICS,
  PUBLISHES,
  QUEUED,
  QUEUED_BYTES,
  RETAINED,
  RETAINED_SYS,
  SESSIONS,
  STORE_FULL,
  SUBSCRIPTIONS,
  total,
} from '../../base/metrics.js';
import { isClustered } from '../../config/cluster.js';
import type { Config } from '../../config/config.js';
import { MODULE } from '../../contract/hosts.js';
import { groupsOf, modulesOf } from '../../node/modules.js';
import type { SharedListener } from '../../node/threads/listeners.js';
import type { Thread } from '../../node/threads/threads.js';
import { AMOUNT, FIGURE, type Figures as UsageFigures } from '../../tenants/tenants.js';
import {
  ALARM_NAMES,
  Alarms,
  type CertificateReading,
  type DiskReading,
  type MemoryReading,
} from './alarms.js';
import { History } from './history.js';
import { describeListener } from './listeners.js';
import { Meter, rounded } from './meter.js';
import type { NodeState } from './monitor.js';
import { probeCertificates, probeDisk, probeMemory } from './probes.js';
import type { Figures } from './reports.js';

/** The operating system is probed once in this many samples. */
const SAMPLES_PER_PROBE = 5;
/** The first two kinds of sessions, transient and persistent, have a connection. The third kind has none. */
export const CONNECTED_KINDS = 2;

/** A range of values in a counter block. */
export type Span = readonly [base: number, count: number];

/** Returns the span of all values of a metric. */
export const all = (base: number): Span => [base, METRICS.find(family => family.base === base)!.size];

/** The parts of a node that its figures describe. */
export interface SampledNode {
  readonly config: Config;
  readonly env: Env;
  /** The counters of the main thread. */
  readonly block: CounterBlock;
  readonly threads: readonly Pick<Thread, 'name' | 'role' | 'block'>[];
  readonly listeners: () => readonly SharedListener[];
  readonly hasQuorum: () => boolean;
  /** Returns the usage of all tenants on the whole cluster. */
  readonly usage: () => UsageFigures;
}

/** Keeps the rates, the history and the alarms of this node. */
export class Sampler {
  readonly history = new History();
  private readonly node: SampledNode;
  private readonly meter: Meter;
  readonly alarms: Alarms;
  private samplesUntilProbe = 0;
  private disk: Omit<DiskReading, 'isFull'> | undefined;
  private memory: readonly MemoryReading[] = [];
  private certificates: readonly CertificateReading[] = [];

  constructor(node: SampledNode) {
    this.node = node;
    this.meter = new Meter(node.env.clock.monotonicMs());
    this.alarms = new Alarms(node.config.node.name, node.env);
  }

  /** The counters of all threads. */
  get blocks(): CounterBlock[] {
    return [this.node.block, ...this.node.threads.map(({ block }) => block)];
  }

  /** Takes a sample. Call it once a second. */
  sample(): void {
    const { node, blocks, alarms, disk, memory, certificates } = this;
    const { clock } = node.env;
    this.sampleRemoteQueues();
    this.history.add(this.meter.sample(readingOf(blocks), clock.monotonicMs()), clock.wallMs());
    if (this.samplesUntilProbe-- === 0) void this.probe();
    alarms.update({
      disk: disk && { ...disk, isFull: total(blocks, STORE_FULL) > 0 },
      memory,
      hasQuorum: node.hasQuorum(),
      queueDrops: total(blocks, DROPS + DROP.QUEUE_FULL),
      certificates,
    });
    for (const [at, name] of ALARM_NAMES.entries())
      node.block.values[ALARMS + at] = Number(alarms.list.some(alarm => alarm.name === name));
  }

  /** Counts the queues of which this node has no replica, so that its threads add up to the cluster's total. */
  private sampleRemoteQueues(): void {
    const { config, block, threads, usage } = this.node;
    if (!isClustered(config) || (modulesOf(config) & MODULE.INBOX) === 0) return;
    const figures = usage();
    const blocks = threads.map(thread => thread.block);
    const rest = (gauge: number, at: number) => Math.max(0, (figures[at] ?? 0) - total(blocks, gauge));
    block.values[QUEUED] = rest(QUEUED, FIGURE.QUEUED_MESSAGES);
    block.values[QUEUED_BYTES] = rest(QUEUED_BYTES, AMOUNT.QUEUED_BYTES);
  }

  /** The next probe is scheduled only when this one has ended, so a hung disk blocks one thread of libuv's pool at most. */
  private async probe(): Promise<void> {
    const { config, block, threads } = this.node;
    const limitBytes = getHeapStatistics().heap_size_limit;
    const heaps = [{ name: 'main', block }, ...threads].map(({ name, block }) => ({
      thread: name,
      usedBytes: block.values[HEAP_BYTES]!,
      limitBytes,
    }));
    this.memory = [await probeMemory(), ...heaps];
    this.certificates = await probeCertificates(config);
    if (config.storage.kind === 'disk') this.disk = await probeDisk(config.node.dataDir);
    this.samplesUntilProbe = SAMPLES_PER_PROBE - 1;
  }

  state(): NodeState {
    const { config, threads, listeners } = this.node;
    const { blocks } = this;
    const stores = threads.filter(({ role }) => role === 'apply').map(({ block }) => [block]);
    const drops = Object.entries(DROP).map(([name, at]) => [name.toLowerCase(), total(blocks, DROPS + at)]);
    return {
      figures: {
        ...this.meter.present(readingOf(blocks)),
        version: packageVersion(),
        uptimeMs: Math.round(process.uptime() * 1_000),
        utilization: rounded(Math.max(...blocks.map(({ values }) => values[LOOP_UTILIZATION]!))),
        residentBytes: process.memoryUsage.rss(),
        listeners: listeners().map(listener => describeListener(config, listener)),
      },
      offlineSessions: total(blocks, SESSIONS + CONNECTED_KINDS),
      queuedMessages: total(blocks, LED_QUEUED),
      stores: groupsOf(config).map((group, at) => {
        const store = stores[at] ?? [];
        const retainedMessages = total(store, RETAINED) - total(store, RETAINED_SYS);
        return { group, retainedMessages };
      }),
      dropped: { ...Object.fromEntries(drops), link_congested: total(blocks, LINK_DROPS) },
      alarms: this.alarms.list,
    };
  }
}

function readingOf(blocks: readonly CounterBlock[]): Figures {
  const sum = (base: number) => total(blocks, ...all(base));
  return {
    connections: total(blocks, SESSIONS, CONNECTED_KINDS),
    subscriptions: sum(SUBSCRIPTIONS),
    messagesReceivedRate: sum(PUBLISHES),
    messagesSentRate: sum(DELIVERIES),
    messagesDroppedRate: sum(DROPS) + sum(LINK_DROPS) - total(blocks, DROPS + DROP.NO_RECEIVER),
    bytesReceivedRate: sum(BYTES_RECEIVED),
    bytesSentRate: sum(BYTES_SENT),
  };
}
