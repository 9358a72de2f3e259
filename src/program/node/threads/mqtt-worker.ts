import { randomBytes } from 'node:crypto';
import { performance } from 'node:perf_hooks';
import type { MessagePort } from 'node:worker_threads';
import {
  type Envelope,
  MainThread,
  type ResponseEnvelope,
  type ThreadContext,
  type ThreadHooks,
} from '../../../admin/control/worker.js';
import { THREAD_FEATURES } from '../../../admin/ops/thread-features.js';
import { type Auth, openAuth } from '../../../broker/auth/io/open-auth.js';
import { Semaphore } from '../../../broker/auth/semaphore.js';
import { REASON } from '../../../broker/codec/codec.js';
import type { Config } from '../../../broker/config/config.js';
import { limitsInForce } from '../../../broker/config/limits.js';
import { authSettingsOf } from '../../../broker/config/listeners.js';
import { usableMemoryBytesOf } from '../../../broker/config/memory.js';
import { Admission } from '../../../broker/mqtt/connection/admission.js';
import type { WillPolicy } from '../../../broker/mqtt/connection/connection.js';
import type { ShardOptions } from '../../../broker/mqtt/mqtt.js';
import type { Links } from '../../../broker/mqtt/peers/thread-peers.js';
import { listWills } from '../../../broker/mqtt/server/thread-stop.js';
import { Shard } from '../../../broker/mqtt/shard.js';
import type { ReadScope } from '../../../broker/mqtt/thread/turns.js';
import { readSocketTable } from '../../../broker/transport/io/socket-table.js';
import { fitSlicesInto } from '../../../broker/transport/io/tls/tls-slices.js';
import type { LinkPort } from '../../../cluster/links/io/link-port.js';
import { lowestLimitOf } from '../../../common/base/cgroup.js';
import type { ClusterEnv, Env } from '../../../common/base/env.js';
import { everyTick } from '../../../common/base/io/every-tick.js';
import { monotonicMs, SteadyClock, type TimeOrigin } from '../../../common/base/io/steady-clock.js';
import { CounterBlock } from '../../../common/base/metrics.js';
import type { Closable } from '../../../common/base/scope.js';
import { RetainedPrefixes } from '../../../common/contract/retained-prefixes.js';
import type { StopPlan } from '../../../common/contract/stop.js';
import { AsyncBell } from '../../../common/rings/io/async-bell.js';
import { TurnLoop } from '../../../common/rings/io/loop.js';
import { pinThread } from '../../../common/rings/io/pin.js';
import { Mesh } from '../../../common/rings/mesh.js';
import type { LinkMemory, MeshPart, PeerFrameHandler } from '../../../common/rings/rings.js';
import { hashKeys } from '../../../common/topic/hash.js';
import { sampleRings } from '../metrics/rings.js';
import { startVitals } from '../metrics/vitals.js';
import { limitGrowthFor, YoungBuffers } from '../process/garbage.js';
import { createLog, setLogLevel } from '../process/log.js';
import { MemoryWatch, type MemoryWatchInput } from '../process/memory-watch.js';
import { LIST_WILLS, REPORT_STOP } from '../stop/messages.js';
import { ClaimBatches } from './claim-batches.js';
import { HelperThreads } from './helper-threads.js';
import {
  type LinksControl,
  type LinksInput,
  type LinksReport,
  listenForLinks,
  ThreadLinks,
} from './links.js';
import { ListenerSet } from './listener-set.js';
import { ListenerWatch } from './listener-watch.js';
import type { SharedListener } from './listeners.js';
import { END_RELOAD, JOINING, LISTEN, PREPARE_RELOAD, REFUSING, type ReloadEnd } from './mqtt-messages.js';
import { type StandaloneMemory, tablesOfShard } from './standalone-memory.js';

/** The start-up input of an mqtt thread. It survives structured cloning, with `port` in the transfer list. */
export interface MqttWorkerInput {
  readonly config: Config;
  readonly part: MeshPart;
  readonly links: Links;
  readonly remote: LinksInput | undefined;
  /** Undefined in a cluster. */
  readonly standalone: StandaloneMemory | undefined;
  readonly retainedFilter: SharedArrayBuffer | undefined;
  /** Memory of this thread's {@link CounterBlock}. */
  readonly metrics: SharedArrayBuffer;
  readonly hashSeed: number;
  readonly origin: TimeOrigin;
  readonly admission: AdmissionInput;
  /** Omitted if the node has no memory limit. */
  readonly memoryWatch?: MemoryWatchInput | undefined;
  /** CPU to bind the thread to; -1 for none. */
  readonly cpu: number;
  /** The most threads on which this thread checks passwords. */
  readonly hashThreads: number;
  /** The state that the main thread has published so far. */
  readonly state: readonly Envelope[];
  /** Receives {@link MqttControl} messages and sends {@link MqttReport} messages. */
  readonly port: MessagePort;
}

/** The state that the mqtt threads share to enforce the node's connection limits. */
export interface AdmissionInput {
  /** The memory from `admissionMemory`. */
  readonly memory: SharedArrayBuffer;
  /** The memory from `admissionTablesMemory`. */
  readonly tenantsMemory: SharedArrayBuffer;
  /** The effective limit: `limits.connectionsMax`, or less if the limit of open files requires it. */
  readonly connectionsMax: number;
  readonly isLimitedByOpenFiles: boolean;
}

export type MqttControl =
  | LinksControl
  | Envelope
  | { readonly kind: 'peer-replaced'; readonly peer: number; readonly link: LinkMemory }
  | { readonly kind: 'peer-removed'; readonly peer: number }
  /** The store thread that serves the sessions of the default group. It comes before `listen`. */
  | { readonly kind: 'gateway'; readonly peer: number }
  /** This node was evicted. Disconnect the clients so that they notice. */
  | { readonly kind: 'evicted' }
  /** Stop accepting and disconnect all clients. The thread answers with `drained`. */
  | { readonly kind: 'drain'; readonly plan: StopPlan; readonly timeoutMs: number }
  | { readonly kind: 'stop' };

export type MqttReport =
  LinksReport | Envelope | ResponseEnvelope | { readonly kind: 'ready' } | { readonly kind: 'drained' };

/** A program that embeds the broker, as the broker's single mqtt thread sees it. */
export interface Embedder {
  /** Returns the effective hooks, in which the program's functions override the configured ones. */
  hooks(configured: Auth): Auth;
  /** Called when the shard can accept clients. */
  opened(shard: Shard): void;
}

const TICK_MS = 100;
/** The interval between checks of whether draining is complete. */
const DRAIN_POLL_MS = 10;

const EVENT_LOOP = {
  setTimer: (ms: number, run: () => void) => setTimeout(run, ms).unref(),
  // The first immediate may run before the loop polls again.
  afterPoll: (run: () => void) => setImmediate(setImmediate, run),
};

/**
 * Runs an mqtt thread until it is told to stop. Rejects if an invariant is violated, and the thread must then be
 * restarted. It always closes its sockets first, because a thread that ends with open uWebSockets.js sockets crashes
 * the whole process.
 */
export async function runMqttWorker(input: MqttWorkerInput, embedder?: Embedder): Promise<void> {
  const log = createLog(input.config.log, `mqtt-${input.links.shard}`);
  if (input.cpu >= 0) {
    const pinned = pinThread(input.cpu);
    if (pinned.kind === 'not-pinned') log.warn(pinned, 'an mqtt thread is not pinned');
  }
  const time = new SteadyClock(input.origin);
  const env: ClusterEnv = {
    // Keep-alive timers exclude system suspend, because packets that clients sent meanwhile are still unread.
    clock: { clusterMs: () => time.nowMs(), dateAheadMs: () => input.origin.dateAheadMs[0]!, monotonicMs },
    random: { u32: () => randomBytes(4).readUInt32LE(0) },
    log,
  };
  const helpers = new HelperThreads(input.hashThreads, input.cpu >= 0);
  // Tokens and login servers state dates.
  const authEnv: Env = { ...env, clock: { wallMs: () => time.dateMs(), monotonicMs } };
  const configured = await openAuth(authSettingsOf(input.config), authEnv, helpers.check);
  const auth = embedder?.hooks(configured) ?? configured;
  const port = input.remote === undefined ? undefined : await listenForLinks(input.config);
  const worker = new MqttWorker(input, env, auth, helpers, port, embedder);
  try {
    await worker.stopped;
  } finally {
    await worker.close();
    await port?.close();
    await helpers.close();
  }
}

function admissionOf({ admission, config, links }: MqttWorkerInput): Admission {
  const limits = { ...config.limits, connectionsMax: admission.connectionsMax };
  return new Admission(admission.memory, links.shard, limits, process.hrtime.bigint);
}

function shardSettingsOf(
  config: Config,
  threads: number,
): Pick<ShardOptions, 'limits' | 'features' | 'deviceTopics' | 'memoryBytes' | 'serverReference'> {
  return {
    limits: limitsInForce(config.limits),
    features: config.features,
    deviceTopics: config.wills.deviceTopics,
    memoryBytes: usableMemoryBytesOf(config.node.memoryBytesMax) / threads,
    serverReference: config.shutdown.serverReference,
  };
}

class MqttWorker implements ThreadContext {
  readonly stopped: Promise<void>;
  private readonly port: MessagePort;
  readonly main: MainThread;
  readonly env: ClusterEnv;
  readonly origin: TimeOrigin;
  config: Config;
  private readonly counters: CounterBlock;
  auth: Auth;
  /** The configuration and hooks of a reload that is not committed yet. */
  private prepared: { readonly config: Config; readonly auth: Auth } | undefined;
  /** A reload, a renewal of the hooks and the opening of a listener take turns, so that none of them puts older hooks back. */
  private readonly authLock = new Semaphore(1, Number.POSITIVE_INFINITY);
  private readonly embedder: Embedder | undefined;
  private readonly mesh: Mesh;
  private readonly links: ThreadLinks | undefined;
  private readonly claims: ClaimBatches | undefined;
  readonly shard: Shard;
  readonly openSinkPool: ThreadContext['openSinkPool'];
  private readonly youngBuffers = new YoungBuffers();
  private readonly loop: TurnLoop;
  private readonly timer: Closable;
  private readonly vitals: Closable;
  private readonly memoryWatch: MemoryWatch | undefined;
  private readonly admission: Admission;
  private readonly watch: ListenerWatch;
  private readonly listeners: ListenerSet;
  private readonly features: readonly ThreadHooks[];
  /** Resolves when a stop has begun to disconnect the clients. */
  private disconnected = Promise.resolve();
  private stop: () => void = () => undefined;
  private fail: (error: unknown) => void = () => undefined;
  readonly fileStates = () => [...this.auth.fileStates(), ...this.listeners.fileStates];
  private readonly onUncaught = (error: unknown) => this.fail(error);

  constructor(
    input: MqttWorkerInput,
    env: ClusterEnv,
    auth: Auth,
    helpers: HelperThreads,
    linkPort: LinkPort | undefined,
    embedder: Embedder | undefined,
  ) {
    const { config, links } = input;
    this.port = input.port;
    this.env = env;
    this.config = config;
    this.auth = auth;
    this.embedder = embedder;
    this.origin = input.origin;
    this.openSinkPool = helpers.openSinkPool;
    this.main = new MainThread(input.port, env.log, error => this.fail(error));
    this.counters = new CounterBlock(input.metrics);
    this.stopped = new Promise((resolve, reject) => {
      this.stop = resolve;
      this.fail = error => {
        this.shard.halt();
        reject(error);
      };
    });
    this.admission = admissionOf(input);
    this.watch = new ListenerWatch(this.admission, input.admission, env.log);
    this.mesh = new Mesh(input.part, new AsyncBell(input.part), this.onFrame);
    if (linkPort !== undefined) this.links = this.openLinks(input, env, linkPort);
    if (input.standalone === undefined) this.claims = this.openClaims(links);
    const keys = hashKeys(input.hashSeed);
    this.shard = new Shard({
      env,
      ...shardSettingsOf(config, links.shards.length),
      links,
      wire: this.claims ?? this.mesh,
      remote: this.links?.linkSet,
      counters: this.counters,
      keys,
      ...(input.standalone && tablesOfShard(input.standalone, keys, links.shard)),
      retainedPrefixes:
        input.retainedFilter && new RetainedPrefixes(input.retainedFilter, keys, !input.standalone),
      authenticator: auth.authenticator,
      authorizer: auth.authorizer,
      observer: auth.observer,
      intercept: auth.intercept,
      tenants: { hooks: auth.tenantHooks, memory: input.admission.tenantsMemory },
      takeConnect: this.admission.takeConnect,
      sharedUsage: this.admission,
      schedule: () => this.loop.schedule(),
      reads: this.readScope(),
      ...EVENT_LOOP,
    });
    this.listeners = new ListenerSet(this.shard, this.admission, env.log);
    this.mesh.onDrained = () => this.shard.onDrained();
    this.loop = new TurnLoop(this.mesh, this.flushTurn);
    this.timer = everyTick(TICK_MS, this.tick);
    this.vitals = startVitals(this.counters);
    this.memoryWatch = this.watchMemory(input, helpers);
    this.features = THREAD_FEATURES.flatMap(start => start(this) ?? []);
    this.serve(input.state);
    // After any uncaught exception the sockets must be closed before the thread ends. A program that embeds the broker
    // handles uncaught exceptions itself.
    if (embedder === undefined) process.on('uncaughtException', this.onUncaught);
    embedder?.opened(this.shard);
    this.post({ kind: 'ready' });
  }

  /** Applies the published state, and then listens to the main thread. */
  private serve(state: readonly Envelope[]): void {
    const { main } = this;
    main.on(LISTEN, async listener => {
      await Promise.all(this.features.map(feature => feature.beforeListening?.()));
      return this.listen(listener);
    });
    main.on(PREPARE_RELOAD, config => this.prepareReload(config));
    main.on(END_RELOAD, end => this.endReload(end).catch(this.fail));
    main.on(LIST_WILLS, () => listWills(this.shard.server, this.willPolicy));
    main.on(REPORT_STOP, () => this.disconnected.then(() => this.shard.server.stop!.end()));
    main.on(JOINING, isJoining => {
      this.shard.server.isJoining = isJoining;
    });
    main.on(REFUSING, isRefusing => {
      this.shard.server.redirectReason = isRefusing ? REASON.useAnotherServer : 0;
      if (isRefusing)
        this.shard.server.sendAway(
          REASON.useAnotherServer,
          'another node is to serve this client',
          this.willPolicy,
        );
    });
    for (const envelope of state) void main.receive(envelope);
    this.port.on('message', this.onControl);
  }

  get ticketSecrets(): ThreadContext['ticketSecrets'] {
    return this.listeners.ticketSecrets;
  }

  private watchMemory(
    { memoryWatch, part, config, links }: MqttWorkerInput,
    helpers: HelperThreads,
  ): MemoryWatch | undefined {
    if (memoryWatch === undefined) return undefined;
    const watch = new MemoryWatch(memoryWatch, part.self, this.counters, helpers);
    this.shard.limitMemory(watch);
    this.admission.memoryWatch = watch;
    watch.connectBudget = this.shard.io.connectBudget;
    fitSlicesInto(usableMemoryBytesOf(config.node.memoryBytesMax) / links.shards.length);
    const { cgroups } = memoryWatch;
    if (cgroups.length > 0) this.shard.guardSockets(watch, lowestLimitOf(cgroups), readSocketTable);
    return watch;
  }

  private readScope(): ReadScope {
    return {
      begin: () => this.loop.beginRead(),
      end: beganMs => this.loop.endRead(beganMs),
      flush: () => this.loop.flush(),
    };
  }

  private openClaims({ main }: Links): ClaimBatches {
    const schedule = () => this.loop.schedule();
    return new ClaimBatches({
      wire: this.mesh,
      main,
      monotonicMs,
      schedule,
      scheduleIn: ms => setTimeout(schedule, ms),
    });
  }

  private openLinks(input: MqttWorkerInput, env: ClusterEnv, port: LinkPort): ThreadLinks {
    return new ThreadLinks({
      config: input.config,
      env,
      port,
      counters: this.counters,
      input: input.remote!,
      shard: input.links.shard,
      schedule: () => this.loop.schedule(),
      report: report => this.post(report),
      handler: {
        onFrame: this.onFrame,
        onLost: peer => this.shard.hostLost(peer),
        onReset: peer => this.shard.linkReset(peer),
        onDrained: peer => this.shard.onLinkDrained(peer),
        onDiscarded: (bytes, start, end) => this.shard.cluster!.egress.onDiscarded(bytes, start, end),
      },
    });
  }

  private post(report: MqttReport): void {
    this.port.postMessage(report);
  }

  private readonly onFrame: PeerFrameHandler = (peer, bytes, start, end) => {
    this.youngBuffers.frameBytes += end - start;
    this.shard.onFrame(peer, bytes, start, end);
  };

  private readonly flushTurn = (): void => {
    this.shard.hooks.events?.flush();
    this.shard.flushTurn();
    this.links?.linkSet.flush();
    this.shard.sweepAhead();
    this.claims?.turn();
    this.youngBuffers.collectIfDue();
  };

  private readonly tick = (): void => {
    this.shard.tick();
    limitGrowthFor(this.shard.server.connections.size * this.shard.links.shards.length);
    this.shard.hooks.monitor?.tick();
    sampleRings(this.mesh, this.counters);
    const listeners = [...this.listeners.listeners, ...this.listeners.takeRetired()];
    this.watch.sample(listeners, this.counters, performance.now());
  };

  private readonly onControl = (control: MqttControl): void => {
    switch (control.kind) {
      case 'message':
        return void this.main.receive(control);
      case 'peer-replaced':
        this.mesh.replace(control.peer, control.link);
        this.shard.peerLost(control.peer);
        return;
      case 'peer-removed':
        this.mesh.remove(control.peer);
        return;
      case 'gateway':
        return this.shard.router.setGateway(control.peer);
      case 'evicted':
        this.shard.server.sendAway(
          REASON.serverShuttingDown,
          'this node was evicted from its cluster',
          'keep-will',
        );
        return;
      case 'drain':
        this.disconnected = this.drain(control.plan, control.timeoutMs).catch(this.fail);
        return;
      case 'stop':
        this.stop();
        return;
      default:
        this.links?.onControl(control);
    }
  };

  private async listen(shared: SharedListener): Promise<{ port: number }> {
    const { prepared } = this;
    const { port } = await (prepared === undefined
      ? this.withAuthLock(() => this.listeners.open(shared, this.config, this.auth))
      : this.listeners.open(shared, prepared.config, prepared.auth));
    return { port };
  }

  private async withAuthLock<T>(work: () => Promise<T>): Promise<T> {
    await this.authLock.enter();
    return work().finally(() => this.authLock.leave());
  }

  async openAuth(config: Config): Promise<Auth> {
    const configured = await this.auth.reopen(authSettingsOf(config));
    return this.embedder?.hooks(configured) ?? configured;
  }

  private async openExtendedAuth(config: Config): Promise<Auth> {
    let auth = await this.openAuth(config);
    for (const feature of this.features) auth = (await feature.extendAuth?.(config, auth)) ?? auth;
    return auth;
  }

  renewAuth(): Promise<void> {
    return this.withAuthLock(async () => {
      const unused = this.auth;
      this.auth = await this.openExtendedAuth(this.config);
      await this.listeners.apply(this.config, this.auth, this.willPolicy);
      // Logins wait for this method, and must not wait for the server of a former source.
      unused.close().catch(this.fail);
    });
  }

  /** A prepared reload keeps the lock until its end. */
  private async prepareReload(config: Config): Promise<void> {
    await this.authLock.enter();
    try {
      this.prepared = { config, auth: await this.openExtendedAuth(config) };
    } catch (error) {
      this.authLock.leave();
      throw error;
    }
  }

  private async endReload({ isCommitted, admission }: ReloadEnd): Promise<void> {
    const { prepared } = this;
    const unused = isCommitted ? this.auth : prepared?.auth;
    this.prepared = undefined;
    if (isCommitted) this.commit(prepared!.config, prepared!.auth, admission);
    await this.listeners.apply(this.config, this.auth, this.willPolicy);
    if (prepared !== undefined) this.authLock.leave();
    await unused?.close();
    if (isCommitted) await this.auth.reload();
  }

  private commit(config: Config, auth: Auth, admission: AdmissionInput): void {
    const { limits, features, log } = config;
    this.config = config;
    this.auth = auth;
    this.shard.hooks.intercept = auth.intercept;
    this.shard.reconfigure(limitsInForce(limits), features, auth.observer, auth.tenantHooks);
    for (const feature of this.features) feature.reload?.();
    this.admission.setLimits({ ...limits, connectionsMax: admission.connectionsMax });
    this.watch.input = admission;
    setLogLevel(this.env.log, log.level);
  }

  get willPolicy(): WillPolicy {
    const { publishWills } = this.config.shutdown;
    if (publishWills === 'auto') return 'defer-any-will';
    return publishWills ? 'keep-will' : 'defer-will';
  }

  private async drain(plan: StopPlan, timeoutMs: number): Promise<void> {
    // Sessions begin to end in the first half of the time, so that they can finish in the second.
    const halfTimeMs = performance.now() + timeoutMs / 2;
    this.shard.sessions.closing.hasTime = () => performance.now() < halfTimeMs;
    this.shard.sessions.flusher.stopWithin(timeoutMs);
    await this.listeners.stopAccepting();
    const stop = this.shard.server.drain(this.willPolicy, plan);
    const polling = setInterval(() => {
      if (!this.shard.idle && !stop.mayEndEarly) return;
      clearInterval(polling);
      this.post({ kind: 'drained' });
    }, DRAIN_POLL_MS);
    this.stopped.finally(() => clearInterval(polling)).catch(() => undefined);
  }

  async close(): Promise<void> {
    this.timer.close();
    this.shard.sessions.memoryQueues.moves.close();
    this.main.close();
    for (const feature of this.features) await feature.close?.();
    await this.vitals.close();
    this.memoryWatch?.close();
    // The sessions that a stop has left connected must not end with their sockets.
    if (this.shard.server.draining) this.shard.halt();
    await this.listeners.destroy();
    this.links?.close();
    this.loop.close();
    for (const feature of this.features) feature.afterLastMessage?.();
    this.mesh.flush();
    this.mesh.close();
    await this.prepared?.auth.close();
    await this.auth.close();
    this.port.close();
    process.off('uncaughtException', this.onUncaught);
  }
}
