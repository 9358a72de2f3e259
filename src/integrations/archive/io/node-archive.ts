import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { type MessagePort, receiveMessageOnPort } from 'node:worker_threads';
import { makeDirectoryDurably } from '../../../common/base/io/durable-file.js';
import { type FolderStatus, type Gap, LOG_BYTES_MAX, type TenantPlan } from '../archive.js';
import { FileGuard, type GuardState } from '../file-guard.js';
import type { Coverage, Peer } from '../gaps.js';
import { RecordView } from '../record.js';
import { BATCH_BYTES, type Batch, type Receipt } from '../recorder.js';
import { DirectoryLock } from './directory-lock.js';
import { DiskShare } from './disk-share.js';
import { folderNameOf } from './file-names.js';
import { type FolderState, readState } from './folder-state.js';
import { PeerList } from './peer-list.js';
import { type FolderContext, TenantFolder } from './tenant-folder.js';
import { LATE_MS, Watermark } from './watermark.js';

/** The logs are flushed this often. With the delay of a batch, a power cut loses well under ten seconds. */
const FLUSH_MS = 4000;
/** The recorders connect to a new thread within this time. */
const RECONNECT_MS = 1500;
/** A shutdown begins no conversion after this time. The next start converts the remaining logs. */
const CLOSING_MS = 1000;
const DAY_MS = 86_400_000;
/** The settings of a folder whose own are lost. */
const UNLIMITED = { filters: [], keepDays: 3650, bytesMax: Number.MAX_SAFE_INTEGER };

export interface NodeArchiveOptions extends Omit<FolderContext, 'logBytesMax' | 'guard'> {
  readonly dir: string;
  readonly guard?: GuardState;
  /** The directory of the stores, if they use a disk. */
  readonly storeDir: string | undefined;
  /** The latest cluster time at which the node is known to have served clients before this object existed, or 0. */
  readonly previousRunAtMs: number;
}

export interface ArchiveStatus {
  readonly folders: readonly FolderStatus[];
  /** The size of the files that the archive would delete for the stores. */
  readonly reclaimableBytes: number;
  readonly peers: readonly Peer[];
}

/** The archive of one node. It runs in a thread of its own, and therefore uses the synchronous file operations. */
export class NodeArchive {
  readonly folders = new Map<string, TenantFolder>();
  private readonly options: NodeArchiveOptions;
  private readonly context: FolderContext;
  /** The names in the directory that have no valid state. */
  private readonly strays = new Set<string>();
  /** The buffer for the file that is being converted. */
  private readonly view = new RecordView(Buffer.allocUnsafeSlow(LOG_BYTES_MAX));
  readonly watermark: Watermark;
  private readonly peerList: PeerList;
  private readonly lock: DirectoryLock;
  private readonly share: DiskShare;
  /** The time around a death of the previous thread that has lost nothing. The recorders have kept their batches. */
  private interruption: Gap | undefined;
  private plans = new Map<string, TenantPlan>();
  private flushedAtMs = performance.now();
  private hasNewMessages = false;
  private flushing: Promise<unknown> | undefined;
  private converting: Promise<void> | undefined;
  private convertsUntilMs = Number.POSITIVE_INFINITY;

  /** @throws if the directory cannot be created or read, or another node uses it. */
  constructor(options: NodeArchiveOptions) {
    const { dir, storeDir } = options;
    this.options = options;
    makeDirectoryDurably(dir);
    this.lock = new DirectoryLock(dir, error =>
      options.warn(
        { dir, err: String(error) },
        'the archive cannot lock its directory, which no other node may use',
      ),
    );
    this.share = new DiskShare(dir, storeDir, this.folders);
    this.context = { ...options, logBytesMax: this.share.logBytesMax, guard: new FileGuard(options.guard) };
    const { guard } = this.context;
    const { hasDiedWithoutLoss } = guard;
    guard.current = '';
    guard.isWriting = true;
    this.peerList = new PeerList(dir);
    this.watermark = new Watermark(dir, options.dateMs);
    const { previous } = this.watermark;
    const before = this.watermark.gapBeforeStart(options.previousRunAtMs);
    if (hasDiedWithoutLoss && previous !== undefined && before?.reason === 'crash')
      this.interruption = before;
    const gap = this.interruption === undefined ? before : undefined;
    for (const name of readdirSync(dir)) {
      const state = readState(join(dir, name));
      if (state === undefined) this.strays.add(name);
      if (state === undefined || folderNameOf(state.tenant) !== name) continue;
      const folder = this.openFolder(state, true);
      if (gap !== undefined) folder.addGap(gap);
      folder.recover(this.view, before?.reason === 'crash');
      if (this.interruption !== undefined) folder.files.adoptUnflushed();
    }
    this.noteSavedGaps();
    guard.isWriting = false;
    // From here on, a crash must not look like the previous shutdown.
    // The date stays, because the mqtt threads may already have messages.
    if (previous !== undefined || this.folders.size === 0)
      this.watermark.save(previous?.untilMs ?? options.dateMs(), 0);
  }

  private openFolder(state: FolderState, isSaved: boolean): TenantFolder {
    const path = join(this.options.dir, folderNameOf(state.tenant));
    const folder = new TenantFolder(path, state, isSaved, this.context);
    this.folders.set(state.tenant, folder);
    folder.hideNames();
    return folder;
  }

  get peers(): readonly Peer[] {
    return this.peerList.all;
  }

  get status(): ArchiveStatus {
    const folders = Array.from(this.folders.values(), folder => folder.status);
    return { folders, reclaimableBytes: this.share.reclaimableBytes, peers: this.peers };
  }

  /** Returns undefined for a tenant without a folder, and for a deleted one. */
  folderOf(tenant: string): TenantFolder | undefined {
    const folder = this.folders.get(tenant);
    const erasedAtMs = this.plans.get(tenant)?.erasedAtMs ?? -1;
    return folder !== undefined && folder.state.createdAtMs > erasedAtMs ? folder : undefined;
  }

  coverageOf({ coverage }: TenantFolder): Coverage {
    const { interruption, watermark } = this;
    const isCatchingUp =
      interruption !== undefined && watermark.receivedUntilMs < interruption.toMs + RECONNECT_MS;
    const late: Gap[] = isCatchingUp
      ? [{ ...interruption, toMs: this.options.dateMs(), reason: 'overload' }]
      : [];
    return { ...coverage, gaps: [...coverage.gaps, ...watermark.lateGaps, ...late] };
  }

  /** `atMs` is the cluster time at which the mqtt threads were given the filters of these plans. */
  configure(plans: readonly TenantPlan[], atMs = this.options.nowMs()): void {
    this.plans = new Map(plans.map(plan => [plan.tenant, plan]));
    this.applyPlans();
    for (const [tenant, folder] of this.folders) {
      const plan = this.plans.get(tenant);
      if (folder === this.folderOf(tenant)) folder.configure(plan ?? {}, atMs);
    }
    this.maintain();
  }

  /** Deletes the folders of deleted tenants, and creates the missing ones. */
  private applyPlans(): void {
    for (const plan of this.plans.values()) {
      const { tenant, settings, erasedAtMs = 0 } = plan;
      const present = this.folders.get(tenant);
      if (present !== undefined && present !== this.folderOf(tenant) && present.erase())
        this.folders.delete(tenant);
      if (this.folders.has(tenant)) continue;
      // A folder whose state is damaged still has files, which must expire or be deleted.
      const isStray = this.strays.size > 0 && this.strays.delete(folderNameOf(tenant));
      if (!isStray && !settings?.filters.length) continue;
      const nowMs = this.options.nowMs();
      const empty = { periods: [], gaps: [], deletedUntilMs: 0, parquetFiles: 0 };
      const state = {
        tenant,
        createdAtMs: Math.max(nowMs, erasedAtMs + 1),
        settings: settings ?? UNLIMITED,
        ...empty,
      };
      const folder = this.openFolder({ format: 1, ...state }, false);
      if (erasedAtMs > 0) folder.acceptsFromMs = Math.min(erasedAtMs + 1, nowMs);
      folder.recover(this.view, false);
      if (folder.files.all.some(({ serial }) => serial <= erasedAtMs)) folder.files.removeAll();
      // Batches that have arrived before the folder existed were discarded.
      folder.configure(plan, nowMs);
    }
  }

  /** Receives the batches of one mqtt thread. */
  attach(port: MessagePort): void {
    this.watermark.sources.set(port, this.options.dateMs() - LATE_MS / 10);
    port.on('message', (batch: Batch) => this.receive(port, batch));
    port.on('close', () => this.detach(port));
  }

  /** A thread that ends without its last batch may have had further messages. */
  private detach(port: MessagePort): void {
    const fromMs = this.watermark.sources.get(port);
    if (this.watermark.sources.delete(port))
      this.addGap({ fromMs: fromMs!, toMs: this.options.dateMs() + 1, reason: 'crash' });
  }

  private addGap(gap: Gap): void {
    for (const folder of this.folders.values()) folder.addGap(gap);
  }

  private receive(port: MessagePort, batch: Batch): void {
    const { buffer, untilMs, isLast, number, taken } = batch;
    const { interruption, context } = this;
    if (interruption !== undefined && batch.isOfNewRecorder) {
      // An mqtt thread may have died too while no archive thread could notice that.
      this.interruption = undefined;
      this.addGap({ ...interruption, toMs: interruption.toMs + RECONNECT_MS });
    }
    if (number > taken[0]!) {
      context.guard.isWriting = true;
      taken[0] = number;
      this.write(batch);
      context.guard.isWriting = false;
    }
    if (isLast) this.watermark.sources.delete(port);
    else this.watermark.sources.set(port, untilMs);
    const receipt: Receipt = { buffer: buffer?.byteLength === BATCH_BYTES ? buffer : undefined };
    port.postMessage(receipt, receipt.buffer === undefined ? [] : [receipt.buffer]);
    if (buffer !== undefined) this.convertDue();
  }

  private write({ buffer, tenants, ends, losses }: Batch): void {
    const parts = new Map<string, Buffer[]>();
    for (const [at, tenant] of tenants.entries()) {
      const start = ends[at - 1] ?? 0;
      if (!parts.has(tenant)) parts.set(tenant, []);
      parts.get(tenant)!.push(Buffer.from(buffer!, start, ends[at]! - start));
    }
    const space = parts.size === 0 ? 'plenty' : this.share.makeRoom();
    for (const [tenant, runs] of parts)
      this.folderOf(tenant)?.append(runs.length === 1 ? runs[0]! : Buffer.concat(runs), space);
    for (const { tenant, messages, ...gap } of losses) this.folderOf(tenant)?.lose(gap, messages);
    this.hasNewMessages ||= parts.size > 0;
  }

  /** Does the periodic work. Call it once per second, with the other nodes that serve clients, and those that record only events. */
  tick(present: readonly string[], stores: readonly string[] = []): void {
    this.noteClockStep();
    this.notePeers(present, stores);
    this.applyPlans();
    this.maintain();
    if (performance.now() - this.flushedAtMs < FLUSH_MS) return;
    this.flushedAtMs = performance.now();
    this.flushing ??= this.flush().finally(() => (this.flushing = undefined));
  }

  private maintain(): void {
    for (const [tenant, folder] of this.folders) {
      folder.maintain();
      if (this.isUnused(folder) && folder.erase()) this.folders.delete(tenant);
    }
    this.share.makeRoom();
    this.convertDue();
  }

  /** An empty folder still explains its gaps, and names the nodes that may have files, until those have expired. */
  private isUnused({ isRecording, files, state: { periods, settings } }: TenantFolder): boolean {
    if (isRecording || files.all.length > 0) return false;
    const offMs = this.options.nowMs() - (periods.at(-1)?.fromMs ?? 0);
    return periods.length < 2 || offMs > (settings.keepDays + 1) * DAY_MS;
  }

  private convertDue(): void {
    this.converting ??= this.convertAll().finally(() => (this.converting = undefined));
  }

  /** Converts one file of each tenant in turn, so that a busy tenant does not delay the others. */
  private async convertAll(): Promise<void> {
    for (let hasWork = true; hasWork;) {
      hasWork = false;
      for (const folder of [...this.folders.values()]) {
        const file = folder.due;
        if (file === undefined || performance.now() > this.convertsUntilMs) continue;
        await folder.convert(file, this.view);
        hasWork = true;
      }
    }
  }

  private async flush(): Promise<boolean> {
    const { hasNewMessages } = this;
    const { receivedUntilMs } = this.watermark;
    this.hasNewMessages = false;
    let isDurable = true;
    for (const folder of this.folders.values()) {
      const wasBusy = folder.files.unflushed.size > 0;
      isDurable = folder.flush() && isDurable;
      if (wasBusy) await nextTurn();
    }
    if (isDurable) this.watermark.advance(receivedUntilMs, hasNewMessages);
    this.noteSavedGaps();
    return isDurable;
  }

  private noteSavedGaps(): void {
    this.context.guard.hasUnsavedGaps = [...this.folders.values()].some(folder => !folder.isSaved);
  }

  private noteClockStep(): void {
    const gap = this.watermark.noteClockStep();
    if (gap === undefined) return;
    this.addGap(gap);
    this.flushedAtMs = Number.NEGATIVE_INFINITY;
  }

  private notePeers(present: readonly string[], stores: readonly string[]): void {
    let keepDays = 0;
    for (const { state } of this.folders.values()) keepDays = Math.max(keepDays, state.settings.keepDays);
    this.peerList.update(present, this.options.dateMs(), keepDays, stores);
  }

  /** Saves everything that the threads have sent, and converts the logs as far as time allows. */
  async close(): Promise<void> {
    const { options, folders } = this;
    for (const port of [...this.watermark.sources.keys()]) {
      for (let next = receiveMessageOnPort(port); next !== undefined; next = receiveMessageOnPort(port))
        this.receive(port, next.message);
      this.detach(port);
      port.close();
    }
    await this.flushing;
    if (await this.flush()) this.watermark.save(options.dateMs(), options.nowMs());
    if (folders.size === 0) for (const file of [this.watermark, this.peerList, this.lock]) file.remove();
    this.convertsUntilMs = performance.now() + CLOSING_MS;
    for (const { files } of folders.values()) files.open = undefined;
    await this.converting;
    await this.convertAll();
    for (const folder of folders.values()) folder.flush();
    this.lock.close();
  }
}
