import { getHeapStatistics } from 'node:v8';
import { isClustered } from '../../../broker/config/cluster.js';
import { listenerCounts } from '../../../broker/mqtt/connection/listener-slots.js';
import { counterOf } from '../../../broker/mqtt/message/drops.js';
import { AMOUNT, STATISTIC, type Statistics as UsageFigures } from '../../../broker/tenants/tenants.js';
import { residentBytes } from '../../../common/base/io/resident-memory.js';
import { packageVersion } from '../../../common/base/io/version.js';
import { type FileState, hungFileStates } from '../../../common/base/io/watched-file.js';
import {
  ALARMS,
  BYTES_RECEIVED,
  BYTES_SENT,
  CONNECT_REFUSAL,
  CONNECT_REFUSALS,
  CONNECTIONS_MAX,
  type CounterBlock,
  DELIVERIES,
  DISK_LIMITED_SECONDS,
  DISK_READ_SECONDS,
  DROP,
  DROPS,
  FLUSH_SECONDS,
  HEAP_BYTES,
  LED_QUEUED,
  LINK_DROPS,
  LOOP_UTILIZATION,
  MEMORY_ACCOUNT_BYTES,
  MEMORY_ACCOUNTS,
  MEMORY_LIMIT_BYTES,
  MEMORY_PRESSURE,
  MEMORY_USED_BYTES,
  METRICS,
  NODE_WAIT_SECONDS,
  OWN_SESSIONS,
  PUBLISHES,
  QUEUED,
  QUEUED_BYTES,
  RETAINED,
  RETAINED_SYS,
  SESSIONS,
  STORE_FILE_BYTES,
  STORE_FULL,
  STORE_UNUSED_BYTES,
  STORE_UNUSED_RESERVE_BYTES,
  SUBSCRIPTIONS,
  total,
} from '../../../common/base/metrics.js';
import { fullDiskHazard } from '../../../storage/kv/io/lmdb-lock.js';
import type { FeatureContext } from '../../control/control.js';
import { bridgesFeature } from '../bridges/feature.js';
import { definitionsFeature } from '../definitions/feature.js';
import { withStoredChains } from '../definitions/stored.js';
import { recordsFeature } from '../records/feature.js';
import { serversFeature } from '../servers/feature.js';
import { copiesProblem, ownLags } from '../storage/lags.js';
import { ALARM_NAMES, Alarms, type DiskReading, type MemoryReading } from './alarms.js';
import type { CertificateReading } from './certificate-alarm.js';
import { LOSS_REASONS } from './drop-alarms.js';
import { History } from './history.js';
import { RecentLatencies } from './latency.js';
import type { LimitReading } from './limit-alarms.js';
import { probeLimits } from './limit-probe.js';
import { describeListener } from './listeners.js';
import { alarmFields } from './merge.js';
import { Meter, rounded } from './meter.js';
import type { NodeState } from './monitor.js';
import { probeCertificates, probeDisk, probeMemory } from './probes.js';
import type { Statistics } from './reports.js';
import { FILE_STATES, LOUDNESS, type Loudness } from './thread.js';

/** The operating system is probed once in this many samples. */
const SAMPLES_PER_PROBE = 5;
const THREAD_TIMEOUT_MS = 2000;
/** The kernel counts the output of a process in blocks of this size. */
const BLOCK_BYTES = 512;
/** The first two kinds of sessions, transient and persistent, have a connection. The third kind has none. */
export const CONNECTED_KINDS = 2;

/** A range of values in a counter block. */
export type Span = readonly [base: number, count: number];

/** Returns the span of all values of a metric. */
export const all = (base: number): Span => [base, METRICS.find(family => family.base === base)!.size];

/** Keeps the rates, the history and the alarms of this node. */
export class Sampler {
  readonly history = new History();
  private readonly context: FeatureContext;
  /** Returns the usage of all tenants on the whole cluster. */
  private readonly usage: () => UsageFigures;
  private readonly meter: Meter;
  readonly alarms: Alarms;
  private readonly fullDiskHazard: NodeState['fullDiskHazard'];
  private samplesUntilProbe = 0;
  private isProbingDisk = false;
  private isProbingCertificates = false;
  private disk: DiskReading | undefined;
  private memory: readonly MemoryReading[] = [];
  private certificates: readonly CertificateReading[] = [];
  /** The last response of each mqtt thread. */
  private readonly filesOfThreads: (readonly FileState[])[] = [];
  private fileFaults: readonly string[] = [];
  private nearlyFullLimits: readonly LimitReading[] = [];
  private readonly latencies = new RecentLatencies();
  private readonly loudness = new Map<string, Loudness>();

  constructor(context: FeatureContext, usage: () => UsageFigures) {
    this.context = context;
    this.usage = usage;
    this.meter = new Meter(context.env.clock.monotonicMs());
    this.alarms = new Alarms(context.config.node.name, context.env);
    const { storage, node } = context.config;
    this.fullDiskHazard = storage.kind === 'disk' ? fullDiskHazard(node.dataDir) : undefined;
    if (this.fullDiskHazard) context.env.log.warn(this.fullDiskHazard, 'a full disk would kill this node');
  }

  /** Takes a sample. Call it once a second. */
  sample(): void {
    const { alarms, disk, memory, certificates } = this;
    const {
      env: { clock },
      node,
      threads,
    } = this.context;
    const { blocks } = threads;
    this.sampleRemoteQueues();
    const reading = readingOf(blocks);
    this.history.add(this.meter.sample(reading, clock.monotonicMs()), clock.wallMs());
    this.latencies.sample(blocks);
    if (this.samplesUntilProbe-- === 0) void this.probe();
    void this.probeDisk();
    const connectionsMax = threads.block.values[CONNECTIONS_MAX]!;
    const usedBytes = threads.block.values[MEMORY_USED_BYTES]!;
    const limitBytes = threads.block.values[MEMORY_LIMIT_BYTES]!;
    alarms.update({
      disk,
      diskLimitedSeconds: threads.all.map(({ block }) => block.values[DISK_LIMITED_SECONDS]!),
      diskReadSeconds: threads.all.map(({ block }) => block.values[DISK_READ_SECONDS]!),
      written: {
        bytes: process.resourceUsage().fsWrite * BLOCK_BYTES,
        flushes: blocks.reduce((sum, block) => sum + block.observations(FLUSH_SECONDS), 0),
      },
      threads: [{ name: 'main', block: threads.block }, ...threads.all].map(
        ({ name, block: { values } }) => ({
          name,
          utilization: values[LOOP_UTILIZATION]!,
          nodeWaitSeconds: values[NODE_WAIT_SECONDS]!,
        }),
      ),
      loudness: this.loudness,
      dataBytes: total(blocks, STORE_FILE_BYTES) - total(blocks, STORE_UNUSED_BYTES),
      memory,
      memoryPressure: threads.block.values[MEMORY_PRESSURE]!,
      fullAccounts: MEMORY_ACCOUNTS.filter((_, at) => total(blocks, MEMORY_ACCOUNT_BYTES + 3 * at + 2) > 0),
      sharedMemory: node.sharedMemory(),
      fleet: limitBytes > 0 ? { connections: reading.connections, usedBytes, limitBytes } : undefined,
      hasQuorum: node.hasQuorum(),
      host: node.host(),
      copies: copiesProblem(ownLags(this.context.groups.all)),
      queueDrops: total(blocks, DROPS + DROP.QUEUE_FULL),
      nearlyFullLimits: this.nearlyFullLimits,
      drops: Object.fromEntries(LOSS_REASONS.map(reason => [reason, total(blocks, counterOf(reason))])),
      certificates,
      fileFaults: this.fileFaults,
      definitions: this.context.use(definitionsFeature).alarm,
      authServers: this.context.use(serversFeature).sourcesAlarm,
      authWarnings: this.context.use(serversFeature).sourcesWarning,
      webhook: this.context.use(serversFeature).webhookAlarm,
      refusals: node.listeners().reduce((sum, { memory }) => sum + listenerCounts(memory).refused, 0),
      clientIdRefusals: total(blocks, CONNECT_REFUSALS + CONNECT_REFUSAL.OTHER_USER),
      connectionsFitting:
        connectionsMax < this.context.config.limits.connectionsMax ? connectionsMax : undefined,
    });
    for (const [at, name] of ALARM_NAMES.entries())
      threads.block.values[ALARMS + at] = Number(alarms.list.some(alarm => alarm.name === name));
  }

  /** Counts the queues of which this node has no replica, so that its threads add up to the cluster's total. */
  private sampleRemoteQueues(): void {
    const { config, threads } = this.context;
    const { block } = threads;
    if (!isClustered(config) || !config.services.inbox.enabled) return;
    const statistics = this.usage();
    const blocks = threads.all.map(thread => thread.block);
    const rest = (gauge: number, at: number) => Math.max(0, (statistics[at] ?? 0) - total(blocks, gauge));
    block.values[QUEUED] = rest(QUEUED, STATISTIC.QUEUED_MESSAGES);
    block.values[QUEUED_BYTES] = rest(QUEUED_BYTES, AMOUNT.QUEUED_BYTES);
  }

  private async probe(): Promise<void> {
    const { config, threads } = this.context;
    const limitBytes = getHeapStatistics().heap_size_limit;
    const heaps = [{ name: 'main', block: threads.block }, ...threads.all].map(({ name, block }) => ({
      thread: name,
      usedBytes: block.values[HEAP_BYTES]!,
      limitBytes,
    }));
    this.memory = [probeMemory(config), ...heaps];
    this.nearlyFullLimits = probeLimits(this.context);
    void this.probeLoudness();
    const files = await this.probeFiles();
    this.fileFaults = files.flatMap(({ fault }) => fault ?? []);
    this.samplesUntilProbe = SAMPLES_PER_PROBE - 1;
    if (this.isProbingCertificates) return;
    // These files may be on a hung file system, which must not stop the other probes.
    this.isProbingCertificates = true;
    const bridges = this.context.use(bridgesFeature).all;
    this.certificates = await probeCertificates({ ...config, bridges }, files);
    this.isProbingCertificates = false;
  }

  /** Reading all connections takes time, so the threads do it only for an alarm that names the loudest client. */
  private async probeLoudness(): Promise<void> {
    const { threads } = this.context;
    if (!this.alarms.list.some(({ name }) => name === 'bottleneck' || name === 'disk-load'))
      return this.loudness.clear();
    await Promise.allSettled(
      threads.mqtt.map(async thread =>
        this.loudness.set(thread.name, await threads.request(thread, LOUDNESS, undefined, THREAD_TIMEOUT_MS)),
      ),
    );
  }

  /** Returns the state of each watched file in each thread. A thread that does not answer keeps its last states. */
  private async probeFiles(): Promise<FileState[]> {
    const { threads, node } = this.context;
    await Promise.allSettled(
      threads.mqtt.map(async (thread, at) => {
        this.filesOfThreads[at] = await threads.request(thread, FILE_STATES, undefined, THREAD_TIMEOUT_MS);
      }),
    );
    return [
      ...node.watchedFiles.map(({ state }) => state),
      ...hungFileStates(),
      ...this.filesOfThreads.flat(),
    ];
  }

  /** Reads the free space together with the stores' verdict, so that the alarm never pairs one with an older other. */
  private async probeDisk(): Promise<void> {
    const { config, threads } = this.context;
    if (this.isProbingDisk || config.storage.kind !== 'disk') return;
    this.isProbingDisk = true;
    const isFull = total(threads.blocks, STORE_FULL) > 0;
    const space = await probeDisk(config.node.dataDir);
    this.disk = space && {
      ...space,
      isFull,
      reservedBytes: total(threads.blocks, STORE_UNUSED_RESERVE_BYTES),
    };
    this.isProbingDisk = false;
  }

  state(): NodeState {
    const { threads, node, groups, use } = this.context;
    const config = withStoredChains(this.context.config, use(recordsFeature).records);
    const { blocks } = threads;
    const stores = threads.stores.map(({ block }) => [block]);
    const drops = Object.entries(DROP).map(([name, at]) => [name.toLowerCase(), total(blocks, DROPS + at)]);
    return {
      figures: {
        ...this.meter.present(readingOf(blocks)),
        version: packageVersion(),
        uptimeMs: Math.round(process.uptime() * 1_000),
        utilization: rounded(Math.max(...blocks.map(({ values }) => values[LOOP_UTILIZATION]!))),
        residentBytes: residentBytes(),
        listeners: node.listeners().map(listener => describeListener(config, listener)),
      },
      offlineSessions: total(blocks, SESSIONS + CONNECTED_KINDS),
      queuedMessages: total(blocks, LED_QUEUED),
      stores: [...groups.byName.keys()].map((group, at) => {
        const store = stores[at] ?? [];
        const retainedMessages = total(store, RETAINED) - total(store, RETAINED_SYS);
        return { group, retainedMessages };
      }),
      dropped: { ...Object.fromEntries(drops), link_congested: total(blocks, LINK_DROPS) },
      latencies: this.latencies.lastMinute(blocks),
      ...alarmFields(this.alarms.list),
      fullDiskHazard: this.fullDiskHazard,
      dataFiles: { bytes: total(blocks, STORE_FILE_BYTES), unusedBytes: total(blocks, STORE_UNUSED_BYTES) },
    };
  }
}

function readingOf(blocks: readonly CounterBlock[]): Statistics {
  const sum = (base: number) => total(blocks, ...all(base));
  return {
    connections: total(blocks, SESSIONS, CONNECTED_KINDS) - total(blocks, OWN_SESSIONS),
    subscriptions: sum(SUBSCRIPTIONS),
    messagesReceivedRate: sum(PUBLISHES),
    messagesSentRate: sum(DELIVERIES),
    messagesDroppedRate: sum(DROPS) + sum(LINK_DROPS) - total(blocks, DROPS + DROP.NO_RECEIVER),
    bytesReceivedRate: sum(BYTES_RECEIVED),
    bytesSentRate: sum(BYTES_SENT),
  };
}
