/**
 * Tells which devices are overdue, gone, silent, reconnecting or loud, and what has happened to one of them.
 *
 * An open connection has its recent traffic in its mqtt thread (mqtt/connection/activity.ts). When it ends, the thread
 * passes it to the main thread, which keeps one record for each device (clients/device-record.ts). A device may have a
 * record on each node, so a ranking joins the sorted rows of all threads and all records, and then looks up its winners.
 * ops/overdue/feature.ts supplies the rules, and sends the events.
 *
 * | file | contents |
 * | --- | --- |
 * | table.ts | a node's records in memory, and their eviction |
 * | node-records.ts, file.ts, deletions.ts | their expiry, their file, and the forgotten devices and tenants |
 * | open-connections.ts, downtime.ts, reported.ts | what else the file keeps: open connections, outages, reported devices |
 * | service.ts, thread.ts | the answers of one node |
 * | survey.ts, rows.ts | the questions to all nodes, and the join |
 * | ranking.ts | the order and the counts of all views |
 * | expectations.ts, estimate.ts, rules.ts | the decision whether a device is overdue |
 * | changing-ids.ts, id-shapes.ts, id-chains.ts, id-handovers.ts, fixed-ids.ts | the ids that belong to one device |
 *
 * Invariants
 * - The feature only observes: it has no findings, and nothing of it passes through Raft.
 * - A device's state is unknown, not gone or overdue, while it may be on a node that does not answer.
 * - No answer includes a record that one of the answering nodes knows to be deleted.
 */

import { hasDataFiles } from '../../../broker/config/cluster.js';
import { usableMemoryBytesOf } from '../../../broker/config/memory.js';
import { prefixOf, type Records } from '../../../broker/records/records.js';
import { TENANT } from '../../../broker/records/tenants.js';
import { everyTick } from '../../../common/base/io/every-tick.js';
import { SteadyClock } from '../../../common/base/io/steady-clock.js';
import type { Closable } from '../../../common/base/scope.js';
import { byteString, deviceKey, readConnections } from '../../../common/clients/device-record.js';
import type { Described } from '../../../common/clients/requests.js';
import type { ClientKey } from '../../../common/clients/scan.js';
import { type FeatureContext, feature, type Hooks } from '../../control/control.js';
import type { Nodes } from '../../control/nodes.js';
import type { Threads, WorkerThread } from '../../control/threads.js';
import { recordsFeature } from '../records/feature.js';
import { DeviceFile } from './file.js';
import { NodeRecords } from './node-records.js';
import { type Rule, Rules } from './rules.js';
import { type DeviceService, readOpenRows, serveDevices } from './service.js';
import { Survey } from './survey.js';
import { CONFIRM_ENDED, ENDED, THREAD_STARTED } from './thread-messages.js';

const DAY_MS = 86_400_000;
const TICK_MS = 60_000;
const WATCHED_TICK_MS = 1_000;
const AUTO_MEMORY_SHARE = 1 / 128;
const AUTO_BYTES_MAX = 64 * 2 ** 20;

export const devicesFeature = feature({
  name: 'devices',
  async start(context) {
    const records = await loadRecords(context);
    return new Devices(context.nodes, context.threads, records, context.use(recordsFeature).records);
  },
  routes: async (devices, context) => (await import('./routes.js')).deviceRoutes(devices, context),
});

async function loadRecords({ config, env, node, origin, threads }: FeatureContext): Promise<NodeRecords> {
  const { keepDays, bytesMax } = config.devices;
  const clock = new SteadyClock(origin);
  const file = hasDataFiles(config) ? new DeviceFile(config.node.dataDir, env.log) : undefined;
  if (keepDays === 0) await file?.remove();
  const autoBytes = usableMemoryBytesOf(config.node.memoryBytesMax) * AUTO_MEMORY_SHARE;
  const records = new NodeRecords({
    bytesMax: bytesMax ?? Math.min(autoBytes, AUTO_BYTES_MAX),
    keepMs: keepDays * DAY_MS,
    file: keepDays === 0 || node.isEmbedded ? undefined : file,
    nowMs: () => clock.nowMs(),
    isDiskFull: () => node.fullDisk() !== undefined,
    openRows: () => readOpenRows(threads),
  });
  await records.load();
  return records;
}

export class Devices implements Hooks {
  readonly records: NodeRecords;
  rules = new Rules<Rule>([]);
  private readonly nodes: Nodes;
  readonly service: DeviceService;
  /** True if the members have changed, so that some node may have missed a deletion. */
  private hasNewMembers = false;
  private timer: Closable | undefined;
  private watch: (() => Promise<void>) | undefined;

  constructor(nodes: Nodes, threads: Threads, records: NodeRecords, tenants: Pick<Records, 'watch'>) {
    this.nodes = nodes;
    this.records = records;
    this.service = serveDevices(nodes, threads, records);
    nodes.follow({ join: () => this.noteMembers(), refresh: () => this.noteMembers() });
    this.listenTo(threads);
    this.watchDeletions(tenants);
  }

  async open(): Promise<void> {
    await this.records.open();
    this.startTimer();
    if (this.hasNewMembers) void this.survey();
  }

  /** Calls `watch` every second from now on. Without it, there are no rules, and so no reported devices. */
  setWatch(watch: (() => Promise<void>) | undefined): void {
    const { records } = this;
    const hasChanged = (watch === undefined) !== (this.watch === undefined);
    this.watch = watch;
    if (watch === undefined) records.reported.clear();
    if (!hasChanged) return;
    records.setWatched(watch !== undefined);
    this.startTimer();
  }

  stop(): void {
    this.records.downtime.noteDown(this.records.options.nowMs());
  }

  async close(): Promise<void> {
    this.timer?.close();
    await this.records.close();
  }

  survey(): Promise<Survey> {
    this.noteMembers();
    return Survey.begin(this.service, this.records, this.rules);
  }

  /** Returns the last disconnect from this node of each client that has one. */
  lastDisconnects(clients: readonly ClientKey[]): Described[] {
    return clients.flatMap(({ tenant, clientId }) => {
      const record = this.records.table.get(deviceKey({ tenant, clientId }));
      if (record === undefined) return [];
      // Threads report in batches, so two ends may have arrived in the wrong order.
      const [last] = readConnections(record).sort((one, other) => other.atMs - one.atMs);
      const { atMs, by, reasonCode, reason, user, address } = last!;
      const node = this.nodes.self.name;
      return { tenant, clientId, lastDisconnect: { atMs, by, reasonCode, reason, node, user, address } };
    });
  }

  private startTimer(): void {
    const { downtime, options } = this.records;
    const intervalMs = this.watch === undefined ? TICK_MS : WATCHED_TICK_MS;
    downtime.noteAlive(options.nowMs(), intervalMs);
    this.timer?.close();
    this.timer = everyTick(intervalMs, () => void this.tick());
  }

  private async tick(): Promise<void> {
    this.records.downtime.noteAlive(this.records.options.nowMs());
    const { hasNewMembers } = this;
    this.hasNewMembers = false;
    await Promise.all([this.records.tick(), hasNewMembers && this.survey(), this.watch?.()]);
  }

  private listenTo(threads: Threads): void {
    const started = new Set<WorkerThread>();
    threads.onReport(THREAD_STARTED, (_, thread) => {
      if (started.has(thread)) this.records.noteGap();
      started.add(thread);
    });
    threads.onReport(ENDED, (batch, thread) => {
      this.records.add(batch);
      threads.send(thread, CONFIRM_ENDED, batch.records.length);
    });
  }

  /** Forgets the devices of a tenant when its deletion ends, whichever node and release has run it. */
  private watchDeletions(tenants: Pick<Records, 'watch'>): void {
    const deleting = new Set<string>();
    tenants.watch(TENANT, (key, record) => {
      if (record?.state === 'deleting') return void deleting.add(key);
      if (!deleting.delete(key) || record !== undefined) return;
      const prefix = byteString(`${key.slice(prefixOf(TENANT).length)}\0`);
      void this.service.forget.response({ deletions: [[prefix, this.records.options.nowMs()]] });
    });
  }

  private noteMembers(): void {
    const { nodes, records } = this;
    const members = new Set(nodes.members().map(({ name }) => name));
    members.delete(nodes.self.name);
    if (records.downtime.noteMembers(members, records.options.nowMs())) this.hasNewMembers = true;
  }
}
