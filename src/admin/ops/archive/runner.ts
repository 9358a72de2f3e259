import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import type { MessagePort } from 'node:worker_threads';
import { hasDataFiles } from '../../../broker/config/cluster.js';
import { ShoalError } from '../../../common/base/errors.js';
import { EVENTS_FILTER } from '../../../common/base/event-names.js';
import { everyTick } from '../../../common/base/io/every-tick.js';
import { within } from '../../../common/base/io/timeout.js';
import type { Closable } from '../../../common/base/scope.js';
import type { ClientEvent } from '../../../common/contract/events.js';
import { MODULE } from '../../../common/contract/hosts.js';
import type { TenantPlan } from '../../../integrations/archive/archive.js';
import { FileGuard } from '../../../integrations/archive/file-guard.js';
import { IN_USE } from '../../../integrations/archive/io/directory-lock.js';
import type { ArchiveStatus } from '../../../integrations/archive/io/node-archive.js';
import type {
  ArchivePool,
  TaskInput,
  TaskName,
  TaskOutput,
  Tick,
} from '../../../integrations/archive/io/tasks.js';
import type { FeatureContext } from '../../control/control.js';
import type { RecorderLink } from './recorder-link.js';
import {
  RECLAIMABLE_BYTES,
  RECORDER_PORT,
  RECORDING,
  type RecorderPort,
  type Recording,
} from './thread-messages.js';

const TICK_MS = 1000;
/** A thread that has failed is started again after this time. */
const RESTART_MS = 5000;
/** A thread counts as hung when it has not finished a tick for this long. */
const HUNG_MS = 30_000;
/** The node stops without the archive after this time. The next start then reports a gap. */
const CLOSE_MS = 4000;
/** A thread ends within this time when it is terminated, unless it waits for its disk. */
const TERMINATE_MS = 1000;
/** A start waits this long for the lock of the directory, whose disk may hang. */
const LOCK_MS = 5000;
/** The bytes that all mqtt threads together, and at least each of them, may have on their way to the archive thread. */
const UNCONFIRMED_BYTES = 32 * 2 ** 20;
const THREAD_UNCONFIRMED_BYTES_MIN = 4 * 2 ** 20;
const NO_FILES: ArchiveStatus = { folders: [], reclaimableBytes: 0, peers: [] };

/** One incarnation of the archive thread. */
interface Run {
  readonly number: number;
  readonly pool: Promise<ArchivePool>;
  /** The monotonic time at which the unfinished tick began. */
  tickingSinceMs?: number | undefined;
}

interface Failure {
  readonly text: string;
  /** The monotonic time from which a new thread may start. */
  readonly retriesAtMs: number;
}

/** Runs the archive thread while any tenant is recorded or has files, and tells the mqtt threads what to record. */
export class ArchiveRunner {
  /** The status after the last tick. */
  status = NO_FILES;
  private readonly context: FeatureContext;
  private readonly dir: string | undefined;
  private readonly guard = new FileGuard();
  private readonly looked: Promise<void>;
  /** Resolves when the latest thread has opened the directory, or has failed. */
  private opened: Promise<unknown> = Promise.resolve();
  private plans: readonly TenantPlan[] = [];
  private filters = new Map<string, readonly string[]>();
  private mayHaveFiles = false;
  private run: Run | undefined;
  private runs = 0;
  /** Resolves when the previous thread has ended, so that two threads never use the directory at once. */
  private ended = Promise.resolve();
  private failure: Failure | undefined;
  /** The main thread's own recorder. It is loaded with the first event that needs it. */
  private link: Promise<RecorderLink> | undefined;
  private recordsEvents = false;
  private timer: Closable | undefined;
  private isClosed = false;

  constructor(context: FeatureContext) {
    const { config, threads } = context;
    this.context = context;
    this.dir =
      config.archive.dir ?? (hasDataFiles(config) ? join(config.node.dataDir, 'archive') : undefined);
    threads.onReport(RECORDER_PORT, farEnd => this.attach(farEnd));
    this.looked = this.lookForFiles();
  }

  private attach({ run, port }: RecorderPort): void {
    if (run === this.run?.number) void this.tell('attach', port, [port]);
    else port.close();
  }

  /** Records the events of this node's stores, and each tenant's number of lost ones, while no mqtt thread can. */
  recordEvents(events: readonly ClientEvent[], losses: Iterable<readonly [string, number]>): void {
    this.withRecorder(recorder => {
      for (const event of events) recorder.recordEvent(event);
      for (const [tenant, count] of losses) recorder.loseEvents(tenant, count);
    });
  }

  /** Records that the events since a date may be lost, because a store has died. */
  noteCrash(fromMs: number): void {
    this.withRecorder(recorder => recorder.loseEventsSince(fromMs));
  }

  private withRecorder(use: (recorder: RecorderLink['recorder']) => void): void {
    if (!this.recordsEvents || this.isClosed || this.dir === undefined) return;
    this.link ??= this.openLink();
    void this.link.then(({ recorder }) => use(recorder));
  }

  private async openLink(): Promise<RecorderLink> {
    const { time, env } = this.context;
    const dateMs = () => Math.floor(time.dates.dateOf(time.nowMs()));
    const { RecorderLink } = await import('./recorder-link.js');
    const link = new RecorderLink(dateMs, env.random, farEnd => this.attach(farEnd));
    link.apply(this.recording);
    return link;
  }

  /** Refuses the start of the node if another node uses the directory. */
  async checkLock(): Promise<void> {
    await within(
      LOCK_MS,
      this.looked.then(() => this.opened),
    );
    if (this.failure?.text !== IN_USE) return;
    throw new ShoalError('SHOAL_DATA_DIR_LOCKED', `another node has its archive in ${this.dir}`, {
      remedy: 'Give each node a directory of its own in archive.dir.',
    });
  }

  /** The reason why the archive cannot work on this node. */
  get problem(): string | undefined {
    if (this.dir === undefined)
      return this.filters.size === 0
        ? undefined
        : 'the node has no data directory, and archive.dir is not set';
    const sinceMs = this.run?.tickingSinceMs ?? Number.POSITIVE_INFINITY;
    if (this.context.env.clock.monotonicMs() - sinceMs > HUNG_MS)
      return 'the disk of the archive does not respond';
    return this.failure?.text;
  }

  /** True if the archive has been in use since the start of the node. */
  get hasRun(): boolean {
    return this.runs > 0;
  }

  get isRunning(): boolean {
    return this.run !== undefined;
  }

  /** Files of an earlier run must still be searched and must expire, even if nothing is recorded any more. */
  private async lookForFiles(): Promise<void> {
    if (this.dir === undefined || (await readdir(this.dir).catch(() => [])).length === 0) return;
    this.mayHaveFiles = true;
    this.startIfNeeded();
  }

  configure(plans: readonly TenantPlan[]): void {
    const { mqtt, inbox } = this.context.config.services;
    // A node without clients records only the events of its queues. Its own archive then knows the gap of its crash.
    const recorded = mqtt.enabled
      ? plans
      : plans.map(plan => limitedTo(inbox.enabled ? [EVENTS_FILTER] : [], plan));
    this.recordsEvents = recorded.some(({ settings }) => settings?.filters.includes(EVENTS_FILTER));
    const hadFilters = this.filters.size > 0;
    this.plans = recorded;
    this.filters = new Map(
      recorded.flatMap(({ tenant, settings }) =>
        settings?.filters.length ? [[tenant, settings.filters]] : [],
      ),
    );
    if (this.run !== undefined)
      void this.tell('configure', { plans: recorded, atMs: this.context.time.nowMs() });
    this.startIfNeeded();
    if (this.dir !== undefined && (hadFilters || this.filters.size > 0)) this.publish();
  }

  /** Resolves with the result of a task. It rejects if the thread fails, or if none runs. */
  async call<Name extends TaskName>(
    name: Name,
    input: TaskInput<Name>,
    transferList: MessagePort[] = [],
    run = this.run,
  ): Promise<TaskOutput<Name>> {
    if (run === undefined) throw new Error('the archive thread does not run');
    try {
      return (await (await run.pool).run({ name, input }, { transferList })) as TaskOutput<Name>;
    } catch (error) {
      // The pool reports the death of its thread only to the tasks that were under way.
      if (isOutOfMemory(error as Error)) this.fail(run, error as Error);
      throw error;
    }
  }

  /** Gives the thread a task without which it cannot go on. */
  private tell<Name extends TaskName>(
    name: Name,
    input: TaskInput<Name>,
    transferList?: MessagePort[],
  ): Promise<unknown> {
    const { run } = this;
    return this.call(name, input, transferList).catch(error => this.fail(run!, error));
  }

  private startIfNeeded(): void {
    const { dir, context, failure } = this;
    if (this.run !== undefined || dir === undefined || this.isClosed) return;
    if (this.filters.size === 0 && !this.mayHaveFiles) return;
    if (failure !== undefined && context.env.clock.monotonicMs() < failure.retriesAtMs) return;
    const { config, origin, time, node } = context;
    const run: Run = { number: ++this.runs, pool: this.ended.then(() => node.openArchivePool()) };
    this.run = run;
    this.mayHaveFiles = true;
    run.pool.then(pool => pool.on('error', error => this.fail(run, error))).catch(() => undefined);
    this.opened = this.tell('open', {
      dir,
      guard: this.guard.state,
      origin,
      storeDir: config.storage.kind === 'disk' ? config.node.dataDir : undefined,
      logAgeMs: config.archive.fileSeconds * 1000,
      // The node saves its clock until the end of a shutdown, and thus after the archive has stopped.
      previousRunAtMs:
        failure === undefined ? time.previousRunAtMs - config.shutdown.timeoutMs : time.nowMs(),
    });
    void this.tell('configure', { plans: this.plans, atMs: time.nowMs() });
    this.timer ??= everyTick(TICK_MS, () => void this.tick());
    this.publish();
    // Another node may leave before the timer first fires, and its messages must then be named as a gap.
    void this.tick();
  }

  private get recording(): Recording {
    const { threads, config } = this.context;
    const share = UNCONFIRMED_BYTES / Math.max(1, threads.mqtt.length || Number(config.threads.mqtt) || 1);
    const unconfirmedBytesMax = Math.max(THREAD_UNCONFIRMED_BYTES_MIN, share);
    return { run: this.run?.number, filters: this.filters, unconfirmedBytesMax };
  }

  private publish(): void {
    this.context.threads.publish(RECORDING, this.recording);
    void this.link?.then(link => link.apply(this.recording));
  }

  private async tick(): Promise<void> {
    const { run, plans, context } = this;
    if (run === undefined) return this.startIfNeeded();
    if (run.tickingSinceMs !== undefined) return;
    run.tickingSinceMs = context.env.clock.monotonicMs();
    try {
      const { warnings, ...status } = await this.call('tick', this.otherNodes());
      for (const [fields, message] of warnings) context.env.log.warn(fields, message);
      if (run !== this.run) return;
      run.tickingSinceMs = this.failure = undefined;
      this.noteStatus(status);
      if (status.folders.length === 0 && plans === this.plans && this.filters.size === 0) this.stop(run);
    } catch (error) {
      this.fail(run, error as Error);
    }
  }

  /** Returns the other nodes that may be recording. A lost node may do so beyond a network partition. */
  private otherNodes(): Pick<Tick, 'peers' | 'stores'> {
    const { nodes, hosts } = this.context;
    const namesOf = (mask: number, bits: number) =>
      hosts().hosts.flatMap(({ name, modules }) => ((modules & mask) === bits ? name : []));
    const lost = nodes.lost();
    const lostStores = lost.filter(one => this.status.peers.findLast(({ name }) => name === one)?.isStore);
    return {
      peers: [...namesOf(MODULE.MQTT, MODULE.MQTT), ...lost.filter(one => !lostStores.includes(one))],
      stores: this.recordsEvents ? [...namesOf(MODULE.MQTT | MODULE.INBOX, MODULE.INBOX), ...lostStores] : [],
    };
  }

  private noteStatus(status: ArchiveStatus): void {
    const bytes = status.reclaimableBytes;
    if (bytes !== this.status.reclaimableBytes)
      this.context.threads.publishToStores(RECLAIMABLE_BYTES, bytes, () => bytes);
    this.status = status;
  }

  private fail(run: Run, error: Error): void {
    if (run !== this.run) return;
    this.failure = error.message === IN_USE ? this.noteRefusal() : this.noteDeath(error);
    this.end(run, Promise.resolve());
    this.publish();
  }

  private noteDeath(error: Error): Failure {
    const { env } = this.context;
    const file = isOutOfMemory(error) ? this.guard.blame() : undefined;
    if (this.failure === undefined || file !== undefined)
      env.log.error({ dir: this.dir, file, err: error }, 'the archive has stopped, and is started again');
    const cause = /^E[A-Z]+\b/.exec(error.message)?.[0];
    const text = cause
      ? `the archive cannot use its directory (${cause})`
      : 'the archive thread has failed; see the log';
    return { text, retriesAtMs: env.clock.monotonicMs() + (file === undefined ? RESTART_MS : 0) };
  }

  /** A further attempt could take the directory while its owner restarts. */
  private noteRefusal(): Failure {
    this.context.env.log.error({ dir: this.dir }, `the archive does not work: ${IN_USE}`);
    return { text: IN_USE, retriesAtMs: Number.POSITIVE_INFINITY };
  }

  private stop(run: Run): void {
    this.mayHaveFiles = false;
    this.timer?.close();
    this.timer = undefined;
    this.end(run, this.call('close', undefined));
    if (!this.isClosed) this.publish();
  }

  private end(run: Run, closing: Promise<void>): void {
    this.run = undefined;
    this.noteStatus(NO_FILES);
    const ignore = () => undefined;
    this.ended = closing
      .catch(ignore)
      .then(async () => (await run.pool).destroy())
      .catch(ignore);
  }

  /** Call it when the mqtt threads and the stores have ended. */
  async close(): Promise<void> {
    this.isClosed = true;
    this.timer?.close();
    (await this.link)?.close();
    this.link = undefined;
    const { run } = this;
    if (run !== undefined) this.stop(run);
    const isLate = await within(CLOSE_MS, this.ended, true);
    if (!isLate) return;
    this.context.env.log.warn({ dir: this.dir }, 'the archive has not saved its last messages in time');
    const destroyed = run?.pool.then(pool => pool.destroy());
    await within(TERMINATE_MS, destroyed);
  }
}

function isOutOfMemory({ code }: NodeJS.ErrnoException): boolean {
  return code === 'ERR_WORKER_OUT_OF_MEMORY';
}

function limitedTo(allowed: readonly string[], { settings, ...plan }: TenantPlan): TenantPlan {
  const filters = allowed.filter(filter => settings?.filters.includes(filter));
  return { ...plan, settings: settings && { ...settings, filters } };
}
