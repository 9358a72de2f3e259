/**
 * Component `node` assembles the other components into a running broker. This file starts and stops one.
 *
 * | path | purpose |
 * | --- | --- |
 * | control-plane.ts | the main thread's services: client ids, the relay of stores, the list of other nodes, the features |
 * | launcher.ts | starts the threads, and replaces one that has died |
 * | modules.ts | the modules that this node runs (`services.*`), and the configuration of each store group |
 * | extra-stores.ts, store-folders.ts | the stores besides `apply-0` that share the sessions (`threads.apply`) |
 * | admin-port.ts, api-sources.ts | the HTTP port for operators; the parts of this node that its routes use |
 * | node-listeners.ts, listener-paths.ts | the sockets of the listeners; their fast and slower paths |
 * | refusal-watch.ts | tells the strict readiness probe that the node refuses all new clients |
 * | reload.ts | the reload of the configuration |
 * | pool.ts | the Piscina pools, which load the entry points in `workers/` |
 * | threads/ | the thread plan, the mqtt, match and store (`apply`) workers, their listeners and links, the supervisor, the watches for hangs |
 * | stop/ | the orderly stop, its record in the data directory, and the part of it that the next start finishes |
 * | cluster/ | membership, the RPC port, bootstrap gate and marker, quorum watch, the files of keys and certificates |
 * | migrate/ | migration of storage versions 1 and 2 |
 * | metrics/ | Prometheus, `/healthz` and `/readyz`, the vitals of each thread |
 * | process/ | logging, systemd, the limit of open files, the watches of disk and memory, the persistent clock, V8's collector |
 * | bundle.js, prepare.js | scripts that build and pack the npm package |
 *
 * The main thread holds the data directory's lock and runs a cluster's session directory and membership, the metrics
 * and the features. It has mesh index 0, followed by the mqtt, match and apply threads. A node starts from the bottom:
 * stores, cluster, mqtt threads, listeners. It stops from the top: it transfers its leaderships, disconnects its
 * clients and then leaves the cluster.
 *
 * An evicted node disconnects its clients (0x8B), because they no longer receive messages from other nodes, and then
 * serves returning clients alone, without being ready. It does not exit, because its supervisor would restart it and a
 * restarted node rejoins the cluster.
 *
 * Invariants
 * - The main thread handles control messages and the session directory's frames, never a PUBLISH.
 * - A listener opens only when every thread below it is serving, and every listener closes before any store does.
 * - The main thread owns the TCP and TLS ports (transport/io/shared-port.ts), so the death of an mqtt thread closes no port.
 *   Clients wait in the kernel's queue for its successor.
 * - One Scope owns everything that `start` opens, and closes it in reverse order even if `start` fails half-way.
 *
 * A thread that hangs cannot be replaced. If it is deadlocked, the watchdog (threads/watchdog.ts) kills the process. If it
 * stops serving in any other way, the health checks fail (threads/stall-watch.ts).
 */

import { randomBytes, randomInt } from 'node:crypto';
import { aborted } from 'node:util';
import type { HttpListener } from '../../admin/api/io/http.js';
import type { LocalNode, NodeStatus } from '../../admin/control/control.js';
import { withStoredChains } from '../../admin/ops/definitions/stored.js';
import { healthFeature } from '../../admin/ops/health/feature.js';
import { recordsFeature } from '../../admin/ops/records/feature.js';
import { openAuth } from '../../broker/auth/io/open-auth.js';
import { isClustered } from '../../broker/config/cluster.js';
import type { Config } from '../../broker/config/config.js';
import { authSettingsOf } from '../../broker/config/listeners.js';
import { memoryBytesOf, memoryLimitOf, usableMemoryBytesOf } from '../../broker/config/memory.js';
import type { ReloadReport } from '../../broker/config/reload.js';
import { admissionMemory } from '../../broker/mqtt/connection/admission.js';
import { admissionTablesMemory } from '../../broker/tenants/admissions.js';
import type { Env, Log } from '../../common/base/env.js';
import type { ShoalError } from '../../common/base/errors.js';
import { everyTick } from '../../common/base/io/every-tick.js';
import { releaseDirectories } from '../../common/base/io/file-access.js';
import { monotonicMs } from '../../common/base/io/steady-clock.js';
import { TIME_SCALE } from '../../common/base/io/time-scale.js';
import {
  CONNECTIONS_MAX,
  KV_ENTRIES,
  LOG_LINES_DROPPED,
  MEMORY_PRESSURE,
  STORE_FULL,
  total,
  WAIT,
  WAIT_TIMEOUTS,
} from '../../common/base/metrics.js';
import { Scope } from '../../common/base/scope.js';
import { createMesh, type MeshMemory, ringBytesFor } from '../../common/rings/mesh.js';
import { DataDir } from '../../storage/kv/io/data-dir.js';
import { STANDALONE_STATUS } from '../../storage/store/relay/relay.js';
import type { AdminListener } from './admin-port.js';
import { QuorumWatch } from './cluster/quorum-watch.js';
import { ControlPlane } from './control-plane.js';
import { type ExtraStore, Gateways, planWithStores } from './extra-stores.js';
import { Launcher, MAIN } from './launcher.js';
import { sampleRings } from './metrics/rings.js';
import { QUIET_BEAT_MS, startVitals, type Vitals } from './metrics/vitals.js';
import { configOf, groupsOf } from './modules.js';
import { NodeListeners } from './node-listeners.js';
import { dieBy } from './process/die.js';
import { DiskWatch } from './process/disk-watch.js';
import { DescriptorWatch } from './process/file-limit.js';
import { listenerHint } from './process/hint.js';
import { standardError } from './process/log.js';
import { MemoryWatch, type MemoryWatchInput, memoryWatchInput } from './process/memory-watch.js';
import { PersistentClock } from './process/persistent-clock.js';
import { RefusalWatch } from './refusal-watch.js';
import { Reloads } from './reload.js';
import { warnOfLeftLogs } from './stop/left-logs.js';
import { finishPreviousStop } from './stop/previous-stop.js';
import { stopServing } from './stop/stop.js';
import { StopFile, type StopRecord } from './stop/stop-file.js';
import { prepareStoreFolders } from './store-folders.js';
import { ThreadInputs } from './threads/inputs.js';
import type { OpenListener } from './threads/listeners.js';
import { JOINING, REFUSING } from './threads/mqtt-messages.js';
import type { AdmissionInput } from './threads/mqtt-worker.js';
import { logPlan, type ThreadPlan } from './threads/plan.js';
import { StallWatch } from './threads/stall-watch.js';
import { standaloneMemory } from './threads/standalone-memory.js';
import type { OpenPool } from './threads/task.js';
import type { Thread } from './threads/threads.js';
import { Watchdog } from './threads/watchdog.js';

/** A broker that accepts clients. */
export interface RunningNode {
  readonly listeners: readonly (OpenListener & {
    /** A command or URL with which a user can try the listener. */
    readonly hint: string;
  })[];
  /** Undefined when the administration port is off. */
  readonly admin: AdminListener | undefined;
  /** The address at which other hosts reach this one, or undefined on a standalone node. */
  readonly clusterAddress: string | undefined;
  /** Returns false when the node must be restarted, as `/healthz` does. */
  isHealthy(): boolean;
  /** Resolves if a store is damaged, so that it is not started again. The owner should then stop the node. */
  readonly failed: Promise<ShoalError>;
  /** Applies the changes of the configuration that need no restart. If it rejects, nothing has changed. */
  reload(): Promise<ReloadReport>;
  /** Disconnects the clients, flushes the storage and ends all threads. */
  stop(): Promise<void>;
}

const CLOCK = { wallMs: () => Date.now(), monotonicMs };
const RANDOM = { u32: () => randomInt(2 ** 32) };
/** The rings take at most this share of a memory limit. In time, even a trickle of frames touches all pages of a ring. */
const RINGS_SHARE = 1 / 8;
const SAMPLE_MS = 1000;

/**
 * Starts a node. If it cannot serve, it closes everything again and throws a ShoalError.
 *
 * @param openPool creates the pool that runs the tasks of an embedded broker. The default uses worker threads.
 * @param read loads the configuration again, for a reload.
 * @param signal ends a start that waits for other nodes. The node then closes everything, and throws the signal's reason.
 */
export async function startNode(
  config: Config,
  log: Log,
  openPool?: OpenPool,
  read?: () => Promise<Config>,
  signal?: AbortSignal,
): Promise<RunningNode> {
  const isEmbedded = openPool !== undefined;
  const node = new Node(config, log, openPool ?? (await import('./pool.js')).openPool, read, isEmbedded);
  try {
    return await node.start(signal);
  } catch (error) {
    await node.abort(error);
    throw error;
  }
}

class Node {
  private readonly config: Config;
  private readonly log: Log;
  private readonly scope = new Scope();
  private readonly plan: ThreadPlan;
  private readonly extra: readonly ExtraStore[];
  private readonly gateways = new Gateways();
  /** The number of store threads, including those that are no longer configured. */
  private readonly applyThreads: number;
  private readonly memoryWatch: MemoryWatchInput | undefined;
  private ownMemoryWatch: MemoryWatch | undefined;
  private admission: AdmissionInput;
  private readonly control: ControlPlane;
  private readonly threads: Thread[] = [];
  private readonly launcher: Launcher;
  private readonly reloads: Reloads;
  private vitals!: Vitals;
  private readonly watchdog = new Watchdog(
    () => this.threads,
    thread => this.die(thread),
  );
  private readonly listeners: NodeListeners;
  private readonly refusals = new RefusalWatch();
  private readonly stalls = new StallWatch();
  private readonly descriptors: DescriptorWatch;
  private ready = false;
  private disk: DiskWatch | undefined;
  /** One watch for each store group. */
  private readonly quorumWatches: readonly QuorumWatch[];
  private stopping: Promise<void> | undefined;
  private stopFile: StopFile | undefined;
  private cause: unknown;
  private readonly env: Env;
  private time!: PersistentClock;

  constructor(
    config: Config,
    log: Log,
    openPool: OpenPool,
    read: (() => Promise<Config>) | undefined,
    isEmbedded: boolean,
  ) {
    const stores = groupsOf(config).map(group => configOf(config, group));
    const isKept = stores.some(({ storage }) => storage.kind === 'disk');
    this.config = { ...stores[0]!, storage: { ...config.storage, kind: isKept ? 'disk' : 'memory' } };
    this.log = log;
    this.descriptors = new DescriptorWatch(log);
    const { plan, extra, apply } = planWithStores(config, stores);
    this.plan = plan;
    this.extra = extra;
    this.applyThreads = apply;
    const { mqtt, match } = plan;
    const { connectionsMax } = config.limits;
    this.admission = {
      memory: admissionMemory(mqtt),
      tenantsMemory: admissionTablesMemory(mqtt),
      connectionsMax,
      isLimitedByOpenFiles: false,
    };
    const workingStores = stores.length + extra.length;
    const standalone = isClustered(config) ? undefined : standaloneMemory(mqtt, workingStores, stores.length);
    const threads = 1 + mqtt + match + apply;
    const ringBytes = ringBytesFor(threads, memoryBytesOf(config.node.memoryBytesMax) * RINGS_SHARE);
    const memory = createMesh(threads, ringBytes);
    const limit = memoryLimitOf(config.node.memoryBytesMax);
    this.memoryWatch = limit && memoryWatchInput(limit, threads, threads * (threads - 1) * ringBytes);
    const inputs = new ThreadInputs({
      config: this.config,
      stores,
      extra,
      gateways: this.gateways,
      plan: this.plan,
      memory,
      memoryWatch: this.memoryWatch,
      standalone,
      threads: this.threads,
      hashSeed: randomBytes(4).readInt32LE(0),
    });
    this.env = { clock: CLOCK, log, random: RANDOM };
    this.quorumWatches = stores.map(() => this.scope.own(new QuorumWatch(log, isClustered(config))));
    this.control = this.scope.own(this.openControl(memory, stores, inputs, isEmbedded));
    this.listeners = new NodeListeners(this.control.threads, log);
    this.reloads = this.openReloads(config, read);
    this.launcher = new Launcher({
      threads: this.threads,
      control: this.control,
      listeners: this.listeners,
      watchdog: this.watchdog,
      inputs,
      memory,
      standalone,
      workingStores,
      log,
      openPool: (role, count) => openPool(role, count, usableMemoryBytesOf(this.config.node.memoryBytesMax)),
      admission: () => this.admission,
      origin: () => this.time.origin,
      isServing: () => this.ready && this.stopping === undefined,
      untilReloaded: () => this.reloads.settled(),
    });
  }

  private openControl(
    memory: MeshMemory,
    stores: Config[],
    inputs: ThreadInputs,
    isEmbedded: boolean,
  ): ControlPlane {
    const { mqtt, match } = this.plan;
    return new ControlPlane({
      config: this.config,
      env: this.env,
      part: memory.part(MAIN),
      mqttThreads: mqtt,
      stores,
      extra: this.extra,
      storePeer: 1 + mqtt + match,
      threads: this.threads,
      sendToLinkedThreads: control => inputs.broadcast(control),
      node: this.forFeatures(isEmbedded),
      setRefusing: isRefusing => this.control.threads.publish(REFUSING, isRefusing),
      setJoining: isJoining => this.control.threads.publish(JOINING, isJoining),
      evicted: () => {
        for (const thread of this.launcher.threadsOf('mqtt')) thread.send({ kind: 'evicted' });
      },
    });
  }

  private forFeatures(isEmbedded: boolean): LocalNode {
    return {
      isEmbedded,
      status: () => this.status(),
      hasQuorum: () => this.noQuorumReason === undefined,
      host: () => ({
        stalledThreads: this.stalls.lasting,
        lacksDescriptors: this.descriptors.isExhausted,
        droppedLogLines: standardError().droppedLines,
      }),
      fullDisk: () => this.disk?.error(),
      sharedMemory: () => this.ownMemoryWatch?.crowded,
      loopDelayMs: () => this.vitals.loopDelayMs(),
      listeners: () => this.listeners.all,
      openArchivePool: async () => (await import('./pool.js')).openArchivePool(),
      watchedFiles: [],
    };
  }

  private openReloads(loaded: Config, read: (() => Promise<Config>) | undefined): Reloads {
    return new Reloads(loaded, read, {
      config: this.config,
      env: this.env,
      listeners: this.listeners,
      threads: this.control.threads,
      features: this.control.features,
      stores: () => this.launcher.threadsOf('apply').filter(({ hasWork }) => hasWork),
      isSteady: () => this.ready && this.stopping === undefined && this.launcher.supervisor.down.length === 0,
      admission: () => this.limitConnections(),
    });
  }

  async start(signal: AbortSignal | undefined): Promise<RunningNode> {
    const { config, scope, log, env, control } = this;
    if (TIME_SCALE !== 1)
      log.warn(
        { scale: TIME_SCALE },
        'SHOALMQ_TIME_SCALE changes the timings of this node, and is meant for tests; unset it, because unequal values in a cluster make the leases of leaders unsafe',
      );
    logPlan(this.plan, log);
    this.watchdog.start();
    const dataDir = await this.openData();
    const previous = await this.stopFile?.takeOver();
    this.time = scope.own(new PersistentClock(dataDir, log));
    this.time.writes = () => total(control.threads.blocks, KV_ENTRIES);
    // Read once here, so that a bad file is one error and not one per thread.
    if (this.plan.mqtt > 0) await (await openAuth(authSettingsOf(config), env)).close();
    await control.features.check(config);
    this.vitals = scope.own(startVitals(this.control.threads.block, QUIET_BEAT_MS));
    this.startSampling();
    await control.open(this.time);
    const { cluster } = control;
    if (config.metrics.enabled) scope.own(await this.openMetrics());
    this.launcher.open('mqtt', this.plan.mqtt, 1);
    this.launcher.open('match', this.plan.match, 1 + this.plan.mqtt);
    this.launcher.open('apply', this.applyThreads, 1 + this.plan.mqtt + this.plan.match);
    const stored = this.watchStores();
    await Promise.all(
      this.launcher.threadsOf('match', 'apply').map(thread => this.launcher.launch(thread, previous?.stop)),
    );
    this.time.onStoresOpened(cluster !== undefined);
    // The balancers of a lone node run only if it has stores to balance.
    if (cluster === undefined && this.extra.length > 0)
      control.groups.all[0]!.setStatus({ ...STANDALONE_STATUS, isSettled: true });
    await cluster?.start();
    const admin = config.admin.enabled === true ? await this.openAdmin() : undefined;
    this.listeners.planDescriptors(this.plan);
    this.limitConnections();
    // Listeners open only after the match thread has learned the subscriptions of other nodes.
    const known =
      cluster && this.plan.mqtt > 0 ? this.launcher.threadsOf('match')[0]!.next('open') : undefined;
    await Promise.all(this.launcher.threadsOf('mqtt').map(thread => this.launcher.launch(thread)));
    if (known !== undefined) await this.unlessStopped(known, signal);
    control.remote.assertCompatible();
    await this.unlessStopped(stored, signal);
    control.remote.assertCompatible();
    // Only the store that migrates knows that it must refuse persistent clients meanwhile.
    if (!this.quorumWatches[0]?.isMigrating) await this.gateways.assign(this.launcher.threadsOf('mqtt'));
    await this.unlessStopped(control.features.open(), signal);
    if (cluster !== undefined) await this.unlessStopped(cluster.joinWatch.awaitSteps(), signal);
    await scope.own(this.listeners).bind(config);
    await this.launcher.unlessDead(this.finishStop(previous));
    for (const thread of this.launcher.threadsOf('mqtt')) await this.listeners.listen(thread);
    this.ready = true;
    return this.running(admin);
  }

  private async finishStop(previous: StopRecord | undefined): Promise<void> {
    const { control, time, stopFile: file } = this;
    if (file === undefined) return;
    const env = { ...this.env, clock: { clusterMs: () => time.nowMs(), monotonicMs } };
    await finishPreviousStop(previous, { control, env, file, isStopping: () => this.stopping !== undefined });
  }

  private running(admin: AdminListener | undefined): RunningNode {
    const config = withStoredChains(this.config, this.control.features.context.use(recordsFeature).records);
    return {
      listeners: this.listeners.all.map(({ name, kind, host, port }) => ({
        name,
        kind,
        host,
        port,
        hint: listenerHint(config, name, host, port),
      })),
      admin,
      clusterAddress: this.control.cluster?.address,
      failed: this.launcher.supervisor.failed.then(async error => {
        await this.control.features.context.use(healthFeature).announceFailure(error);
        return error;
      }),
      isHealthy: () => this.status().healthy,
      reload: () => this.reloads.reload(),
      stop: () => (this.stopping ??= this.stop()),
    };
  }

  /** Resolves when the first store of each group can serve. Call it before the store threads start. */
  private watchStores(): Promise<unknown> {
    const working = this.launcher.threadsOf('apply').filter(({ hasWork }) => hasWork);
    const extra = working.splice(this.quorumWatches.length).slice(0, this.plan.extra);
    this.gateways.watch([...working.slice(0, 1), ...extra]);
    return Promise.all(working.map((store, at) => this.quorumWatches[at]!.untilStored(store)));
  }

  /**
   * Locks the data directory, and returns it if data is stored there. With memory storage the directory is created only
   * if the admin port is on, to hold the port's URL and token.
   */
  private async openData(): Promise<string | undefined> {
    const { config, scope, log } = this;
    const { dataDir } = config.node;
    const isKept = config.storage.kind === 'disk';
    if (!isKept && config.admin.enabled !== true) return undefined;
    scope.own(await DataDir.open(dataDir, log));
    if (!isKept) return undefined;
    this.stopFile = new StopFile(dataDir, log);
    prepareStoreFolders(
      dataDir,
      this.extra.map(({ number }) => number),
    );
    const blocks = () => this.launcher.threadsOf('apply').map(({ block }) => block);
    this.disk = scope.own(new DiskWatch(dataDir, log, () => total(blocks(), STORE_FULL) > 0));
    return dataDir;
  }

  /**
   * Lowers the connection limit so that it is reached before file descriptors run out
   * (`ListenerCounters.acceptErrors`).
   */
  private limitConnections(): AdmissionInput {
    const { connectionsMax } = this.config.limits;
    const fitting = this.listeners.connectionsFitting(this.config);
    this.admission = {
      ...this.admission,
      connectionsMax: Math.min(connectionsMax, fitting),
      isLimitedByOpenFiles: fitting < connectionsMax,
    };
    this.control.threads.block.values[CONNECTIONS_MAX] = this.admission.connectionsMax;
    return this.admission;
  }

  /** Like {@link Launcher.unlessDead}, but leaves the cluster and throws on `signal`, because silent nodes can outlast the time of a stop. */
  private async unlessStopped(settled: Promise<unknown>, signal: AbortSignal | undefined): Promise<void> {
    const { cluster } = this.control;
    if (cluster === undefined || signal === undefined) return this.launcher.unlessDead(settled);
    await this.launcher.unlessDead(Promise.race([settled, aborted(signal, this)]));
    if (!signal.aborted) return;
    await cluster.leave(this.config.shutdown.timeoutMs / 4);
    throw signal.reason;
  }

  // -- watching ----------------------------------------------------------------------------------------------

  private startSampling(): void {
    const { scope, control, memoryWatch } = this;
    const { block } = control.threads;
    this.ownMemoryWatch = memoryWatch && scope.own(new MemoryWatch(memoryWatch, MAIN, block));
    const sampling = everyTick(SAMPLE_MS, () => {
      sampleRings(control.mesh, block);
      block.values[WAIT_TIMEOUTS + WAIT.CLAIM] = control.dict.claimTimeouts;
      this.ownMemoryWatch?.report();
      block.values[LOG_LINES_DROPPED] = standardError().droppedLines;
      const { down } = this.launcher.supervisor;
      this.stalls.check(this.ready ? this.threads.filter(({ name }) => !down.includes(name)) : []);
      this.descriptors.check();
      this.refusals.sample({
        lacksDescriptors: this.descriptors.isExhausted,
        pressure: block.values[MEMORY_PRESSURE]!,
        connectionsMax: this.admission.connectionsMax,
        listeners: this.listeners.usage(this.config),
      });
    });
    scope.own(sampling);
  }

  private async openAdmin(): Promise<AdminListener> {
    const { openAdmin } = await import('./admin-port.js');
    return openAdmin(
      { context: this.control.features.context, reload: () => this.reloads.reload() },
      this.scope,
    );
  }

  private async openMetrics(): Promise<HttpListener> {
    const { openMetricsServer } = await import('./metrics/server.js');
    const { listenerMetrics } = await import('./metrics/listeners.js');
    const { host, port } = this.config.metrics;
    const threads = () => [
      { thread: 'main', block: this.control.threads.block },
      ...this.threads.map(({ name, block }) => ({ thread: name, block })),
    ];
    const more = [
      ...listenerMetrics(this.listeners, this.config),
      ...(await this.control.features.metrics()),
    ];
    return openMetricsServer({ host, port, threads, status: isStrict => this.status(isStrict), more });
  }

  private status(isStrict = false): NodeStatus {
    const reasons = this.launcher.supervisor.down.map(name => `thread ${name} is down`);
    if (this.stopping !== undefined) reasons.push('the node is stopping');
    else if (!this.ready) reasons.push('the node is starting');
    const { cluster, features } = this.control;
    const refusal = cluster?.yielded ?? cluster?.joining;
    if (refusal !== undefined) reasons.push(`${refusal.what} ${refusal.remedy}`);
    reasons.push(...features.reasons('unready'));
    reasons.push(...this.stalls.hung);
    if (isStrict) reasons.push(...this.stalls.unserved, ...features.reasons('unserved'));
    if (isStrict && this.refusals.reason !== undefined) reasons.push(this.refusals.reason);
    const ready = reasons.length === 0;
    // These faults strike all nodes at once, and clients must still connect: only they can empty a full disk.
    for (const error of [this.disk?.error(), this.noQuorumReason, ...features.reasons('fault')])
      if (error !== undefined) reasons.push(error);
    return { healthy: this.launcher.supervisor.isHealthy && this.stalls.hung.length === 0, ready, reasons };
  }

  private get noQuorumReason(): string | undefined {
    return this.quorumWatches.find(({ reason }) => reason !== undefined)?.reason;
  }

  // -- the end -----------------------------------------------------------------------------------------------

  private async stop(): Promise<void> {
    this.control.features.notify('stop');
    const { timeoutMs, publishWills } = this.config.shutdown;
    const endMs = performance.now() + timeoutMs;
    await stopServing({
      stop: { atMs: Math.floor(this.time.tell().nowMs), defersWills: publishWills !== true },
      timeoutMs,
      control: this.control,
      shards: this.launcher.threadsOf('mqtt'),
      file: this.stopFile,
      log: this.log,
      hasQuorum: () => this.noQuorumReason === undefined,
    });
    await this.abort(undefined, endMs);
    if (this.disk !== undefined) warnOfLeftLogs(this.config, this.log);
  }

  /** Ends all threads, mqtt threads first, and closes everything. `cause` is the error that prevented the start. */
  async abort(cause?: unknown, endMs = performance.now() + this.config.shutdown.timeoutMs): Promise<void> {
    this.cause = cause;
    this.stopping ??= Promise.resolve();
    const { timeoutMs } = this.config.shutdown;
    await Promise.all(this.launcher.threadsOf('mqtt').map(thread => thread.stop(timeoutMs)));
    this.control.groups.close();
    const leftMs = endMs - performance.now();
    await Promise.all(
      this.launcher.threadsOf('match', 'apply').map(thread => thread.stop(timeoutMs, leftMs)),
    );
    await this.launcher.destroyPools();
    releaseDirectories();
    await this.scope.close();
    this.watchdog.close();
  }

  /**
   * Kills the process so that its supervisor restarts it. A hung thread cannot be ended or replaced, because its
   * successor would wait for the locks that it holds.
   */
  private die(thread: string): void {
    this.log.error(
      { thread, err: this.cause },
      'a thread hangs: the process kills itself so that its supervisor restarts it; all acknowledged data is stored',
    );
    dieBy('SIGKILL');
  }
}
