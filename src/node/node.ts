/**
 * Room `node`: puts the modules together. This file is a whole broker on one machine.
 *
 *   threads/plan.ts, threads/threads.ts, pool.ts   how many threads, on which CPUs; one through all its lives; threads/watchdog.ts: one that hangs
 *   threads/inputs.ts           what each is told when it starts
 *   modules.ts                 what this node does for its cluster (`services.*`), and what it needs for that
 *   threads/mqtt-worker.ts             a thread that owns connections; threads/listeners.ts opens its sockets
 *   threads/listener-watch.ts, process/file-limit.ts  how many clients may come, and who is told when they may not
 *   control-plane.ts           what the main thread does for the others: client ids, stores, who the other nodes are
 *   cluster/maintenance.ts             this node emptied on an operator's order, before it is stopped
 *   cluster/cluster.ts, cluster/rpc-host.ts    this node as a host of its cluster, and its services for others; cluster/client-ids.ts: one of them
 *   threads/own-clients.ts             the client ids of a node that has one mqtt thread and no others beside it
 *   cluster/remote-hosts.ts, threads/links.ts   the other nodes as threads know them, and the threads' own links to them
 *   stores/                    the thread that knows who receives what (match), and the one that has what is stored (apply)
 *     relay/relay.ts, relay/main-side.ts, relay/store-side.ts   what stores of this node and of others say to each other, through main
 *     store/io/driver.ts            what makes a thread's ranges a store of the cluster
 *     store/proxy/proxy.ts, store/proxy/client.ts, store/proxy/server.ts   a node without sessions or retained messages has another's store serve its threads
 *     cluster/store-groups.ts, cluster/tenant-mover.ts  stores for groups of tenants, and which of them serves a tenant
 *     cluster/bootstrap-gate.ts, cluster/bootstrap-marker.ts    when this node's stores may change anything, and begin something
 *     relay/access.ts, cluster/rules-file.ts   calls to stores from here; what operators have changed of the rules
 *   admin-port.ts              what operators ask and tell this node; process/systemd.ts: what systemd is told
 *   metrics/                   what can be watched: Prometheus, `$SYS`, the threads' own figures
 *
 * Main thread: the data directory's lock, worker threads, session directory, cluster, metrics, `$SYS`.
 * Worker threads, in the mesh by index: main 0, then mqtt, match and apply threads. It starts from the bottom (stores,
 * then the cluster, then mqtt threads, then their listeners), and stops from the top: other nodes lead what this one led,
 * clients are sent away, then the other hosts hear a goodbye.
 *
 * A node that an operator evicts from the cluster closes its clients' connections (0x8B), since they do not hear those of
 * the other nodes any more, and goes on serving whoever comes back, alone. It does not end: it would be started again by its
 * supervisor, which is how an evicted node comes back.
 *
 * Invariants
 * - Main handles control messages and the session directory's frames, never a PUBLISH.
 * - A listener is opened only when every thread below it serves, and every listener is closed before any store is.
 * - The ports of TCP and TLS belong to main (shared-port.ts), so a shard's death closes no port; clients wait in the
 *   kernel's queue for the successor.
 * - Whatever `start` opened is owned by one Scope, and closed in reverse also when `start` fails half-way.
 *
 * A thread that dies is started again with fresh rings. All others are told by `peer-replaced`: what they waited for
 * from it is lost, asked again, or ends in closed connections, so that nothing is acknowledged that is not kept.
 * A thread that dies more than RESTARTS_MAX times in a minute makes the node unhealthy; it is tried again each second.
 * One that neither lives nor ends ends the process (threads/watchdog.ts), since a death is mended and a standstill is not.
 */
import { randomBytes } from 'node:crypto';
import { performance } from 'node:perf_hooks';
import type { HttpListener } from '../admin/io/http.js';
import type { Env, Log } from '../base/env.js';
import { ShoalError } from '../base/errors.js';
import {
  CONNECTIONS,
  CONNECTIONS_MAX,
  CounterBlock,
  LOOP_UTILIZATION,
  STORE_FULL,
  THREAD_RESTARTS,
  total,
} from '../base/metrics.js';
import { type Closable, Scope } from '../base/scope.js';
import { isClustered } from '../config/cluster.js';
import type { Config } from '../config/config.js';
import { LISTENER_KINDS, type ListenerKind } from '../config/security.js';
import { forgetStoredClients, storedClientsMemory } from '../contract/stored-clients.js';
import { admissionMemory, releaseThreadSlots } from '../mqtt/connection/admission.js';
import { openSharedPort, type SharedPort } from '../mqtt/io/shared-port.js';
import { openAuth } from '../plugin/io/auth.js';
import { createMesh, type MeshMemory } from '../shard/mesh.js';
import type { NodeLoad } from './cluster/cluster.js';
import { Majority } from './cluster/quorum-watch.js';
import { ControlPlane } from './control-plane.js';
import { sampleRings } from './metrics/rings.js';
import type { NodeStatus } from './metrics/server.js';
import { announceSys } from './metrics/sys-topics.js';
import { startVitals, type Vitals } from './metrics/vitals.js';
import { configOf, groupsOf, modulesOf } from './modules.js';
import { dieBy } from './process/die.js';
import { DiskWatch } from './process/disk-watch.js';
import { connectionsThatFit, watchDescriptors } from './process/file-limit.js';
import { listenerHint } from './process/hint.js';
import { PersistentClock } from './process/persistent-clock.js';
import { cpuShare } from './threads/cpus.js';
import { ThreadInputs } from './threads/inputs.js';
import { webSocketsOf } from './threads/listeners.js';
import type { AdmissionInput, Opened } from './threads/mqtt-worker.js';
import { planThreads, type ThreadPlan } from './threads/plan.js';
import {
  errorOf,
  type OpenPool,
  type Role,
  sendClientsAway,
  type TaskPool,
  Thread,
} from './threads/threads.js';
import { ThreadWatch } from './threads/watchdog.js';

/** A broker that accepts clients. */
export interface RunningNode {
  readonly listeners: readonly {
    readonly kind: ListenerKind;
    readonly host: string;
    readonly port: number;
    /** How to try it. */
    readonly hint: string;
  }[];
  /** Port of the metrics server; 0 when it is off. */
  readonly metricsPort: number;
  /** Where other hosts of the cluster reach this one; undefined when it is in none. */
  readonly clusterAddress: string | undefined;
  /** False when it has to be restarted, as `/healthz` says. */
  isHealthy(): boolean;
  /** Sends clients away, flushes storage, ends all threads. */
  stop(): Promise<void>;
}

const CLOCK = { wallMs: () => Date.now(), monotonicMs: () => performance.now() };
const RANDOM = { u32: () => randomBytes(4).readUInt32LE(0) };
const MAIN = 0;
const TRANSPORTS = LISTENER_KINDS.length;
const SAMPLE_MS = 1000;
const RESTARTS_MAX = 5;
const RESTART_WINDOW_MS = 60_000;
const RESTART_DELAY_MS = 1000;

/**
 * Starts a node; throws a ShoalError, with everything closed again, when it cannot serve.
 *
 * @param openPool what runs its threads' tasks; worker threads unless told otherwise.
 */
export async function startNode(config: Config, log: Log, openPool?: OpenPool): Promise<RunningNode> {
  const node = new Node(config, log, openPool ?? (await import('./pool.js')).openPool);
  try {
    return await node.start();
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
  private readonly inputs: ThreadInputs;
  private readonly memory: MeshMemory;
  private admission: AdmissionInput;
  /** Undefined in a cluster: what is stored there is to be asked of it. */
  private readonly stored: SharedArrayBuffer | undefined;
  private readonly control: ControlPlane;
  private readonly threads: Thread[] = [];
  private readonly pools: TaskPool[] = [];
  private readonly openPool: OpenPool;
  private readonly block = new CounterBlock();
  private readonly deaths = new Map<Thread, number[]>();
  private readonly down = new Set<string>();
  private readonly watch = new ThreadWatch(
    () => this.threads,
    thread => this.die(thread),
  );
  private opened: readonly Opened[] = [];
  private readonly shared = new Map<ListenerKind, SharedPort>();
  private ready = false;
  private disk: DiskWatch | undefined;
  /** Of each store thread that has work. */
  private readonly majorities: readonly Majority[];
  private stopping: Promise<void> | undefined;
  private cause: unknown;
  private readonly env: Env;
  private time!: PersistentClock;

  constructor(config: Config, log: Log, openPool: OpenPool) {
    this.openPool = openPool;
    const stores = groupsOf(config).map(group => configOf(config, group));
    const isKept = stores.some(({ storage }) => storage.kind === 'disk');
    this.config = { ...stores[0]!, storage: { ...config.storage, kind: isKept ? 'disk' : 'memory' } };
    this.log = log;
    const modules = stores.reduce((all, store) => all | modulesOf(store), 0);
    this.plan = planThreads(config.threads, cpuShare(), modules, stores.length);
    const { mqtt, match, apply } = this.plan;
    const { connectionsMax } = config.limits;
    this.admission = { memory: admissionMemory(mqtt), connectionsMax, descriptorsAreFewer: false };
    // Several stores cannot say together of whom nothing is stored.
    const stored = isClustered(config) || stores.length > 1 ? undefined : storedClientsMemory();
    this.stored = stored;
    this.memory = createMesh(1 + mqtt + match + apply);
    this.inputs = new ThreadInputs({
      ...{ config: this.config, stores, plan: this.plan, memory: this.memory, stored, threads: this.threads },
      hashSeed: randomBytes(4).readInt32LE(0),
    });
    this.env = { clock: CLOCK, log, random: RANDOM };
    this.majorities = stores.map(() => this.scope.own(new Majority(log)));
    this.control = this.scope.own(
      new ControlPlane({
        ...{ config: this.config, env: this.env, part: this.memory.part(MAIN), mqttThreads: mqtt, stores },
        storePeer: 1 + mqtt + match,
        mqtt: () => this.with('mqtt'),
        tellLinked: control => this.inputs.tell(control),
        evicted: () => {
          for (const thread of this.with('mqtt')) thread.send({ kind: 'evicted' });
        },
      }),
    );
  }

  async start(): Promise<RunningNode> {
    const { config, scope, log, env, control } = this;
    this.watch.start();
    this.time = scope.own(new PersistentClock(await this.openData(), log));
    // Read once here, so that a bad file is one error and not one per thread.
    if (this.plan.mqtt > 0) await (await openAuth(config, env)).close();
    const vitals = scope.own(startVitals(this.block));
    scope.own(watchDescriptors(log));
    const sampling = setInterval(() => sampleRings(control.mesh, this.block), SAMPLE_MS);
    scope.own({ close: () => clearInterval(sampling) });
    await control.open(this.time, () => this.loadOf(vitals));
    const { cluster } = control;
    const metrics = config.metrics.enabled ? scope.own(await this.openMetrics()) : undefined;
    this.open('mqtt', this.plan.mqtt, 1);
    this.open('match', this.plan.match, 1 + this.plan.mqtt);
    this.open('apply', this.plan.apply, 1 + this.plan.mqtt + this.plan.match);
    const working = this.with('apply').filter(({ hasWork }) => hasWork);
    const stored = Promise.all(working.map((store, at) => this.majorities[at]!.untilStored(store)));
    await Promise.all(this.with('match', 'apply').map(thread => this.launch(thread)));
    await cluster?.start();
    if (config.admin.enabled === true) {
      const { openAdmin } = await import('./admin-port.js');
      await openAdmin(config, env, scope, control);
    }
    this.limitConnections();
    // Clients may come when the match thread knows what those of other nodes want.
    const known = cluster && this.with('match')[0]?.next('open');
    await Promise.all(this.with('mqtt').map(thread => this.launch(thread)));
    if (known !== undefined) await this.unlessDead(known);
    await this.unlessDead(stored);
    await this.unlessDead(control.tenantMover.start());
    await this.openShared();
    for (const thread of this.with('mqtt')) this.opened = await this.listen(thread);
    if (this.plan.mqtt > 0) scope.own(this.startSys());
    this.ready = true;
    return {
      listeners: this.opened.map(({ kind, host, port }) => ({
        kind,
        host,
        port,
        hint: listenerHint(config, kind, host, port),
      })),
      metricsPort: metrics?.port ?? 0,
      clusterAddress: cluster?.address,
      isHealthy: () => this.status().healthy,
      stop: () => (this.stopping ??= this.stop()),
    };
  }

  /**
   * Gives the directory if data is kept in it. Where none is, there is no directory either, unless it is to tell operators how
   * they reach the node.
   */
  private async openData(): Promise<string | undefined> {
    const { config, scope, log } = this;
    const { dataDir } = config.node;
    const isKept = config.storage.kind === 'disk';
    if (!isKept && config.admin.enabled !== true) return undefined;
    const { DataDir } = await import('../kv/io/data-dir.js');
    scope.own(new DataDir(dataDir));
    if (!isKept) return undefined;
    const blocks = () => this.with('apply').map(({ block }) => block);
    this.disk = scope.own(new DiskWatch(dataDir, log, () => total(blocks(), STORE_FULL) > 0));
    return dataDir;
  }

  /** Connections must run out before descriptors do; see `ListenerCounters.acceptErrors`. */
  private limitConnections(): void {
    const { connectionsMax } = this.config.limits;
    const fitting = connectionsThatFit(this.plan.mqtt);
    this.admission = {
      ...this.admission,
      connectionsMax: Math.min(connectionsMax, fitting),
      descriptorsAreFewer: fitting < connectionsMax,
    };
    this.block.values[CONNECTIONS_MAX] = this.admission.connectionsMax;
  }

  // -- threads -----------------------------------------------------------------------------------------------

  private open(role: Role, count: number, firstPeer: number): void {
    if (count === 0) return;
    const pool = this.openPool(role, count);
    this.pools.push(pool);
    for (let i = 0; i < count; i++) {
      const working = role === 'match' ? 1 : role === 'apply' ? groupsOf(this.config).length : count;
      const thread = new Thread(role, i, firstPeer + i, pool, this.log, i < working);
      this.threads.push(thread);
      const { linkedAs } = thread;
      if (linkedAs === undefined) continue;
      thread.onReport = report => {
        if (report.kind === 'linked') this.control.remote.listens(linkedAs, report.port);
        else if (report.kind === 'link-states') this.control.remote.reaches(linkedAs, report.states);
        else if (report.kind === 'laggards') this.control.remote.lags(report.laggards);
      };
    }
  }

  private with(...roles: Role[]): Thread[] {
    return this.threads.filter(({ role }) => roles.includes(role));
  }

  private async launch(thread: Thread): Promise<void> {
    const { admission, control } = this;
    const { origin } = this.time;
    const { list } = control.remote;
    await thread.start(
      this.inputs.of(thread, { admission, origin, hosts: list, places: control.tenantMover.peers }),
    );
    thread.ended.then(
      end => this.onEnd(thread, end.kind === 'failed' ? `${end.code}: ${end.message}` : 'it ended'),
      error => this.onEnd(thread, error),
    );
  }

  /** Waits for something that never comes when a thread dies. */
  private async unlessDead(settled: Promise<unknown>): Promise<void> {
    const deaths = this.threads.map(async ({ name, ended }) => {
      throw errorOf(await ended, name);
    });
    await Promise.race([settled, ...deaths]);
  }

  /** Binds ports here, so that they outlive any shard; uWebSockets.js has its own way to share one. */
  private async openShared(): Promise<void> {
    const { listeners } = this.config;
    for (const kind of LISTENER_KINDS) {
      if (!listeners[kind].enabled) continue;
      const webSockets = webSocketsOf(this.config, kind);
      if (webSockets !== undefined) this.log.info({ listener: kind, ...webSockets }, 'WebSockets are served');
      if (webSockets?.library === 'uWebSockets.js') continue;
      const port = await openSharedPort(kind, listeners[kind].host, listeners[kind].port);
      if (port !== undefined) this.shared.set(kind, this.scope.own(port));
    }
  }

  /** A descriptor of its own for one shard, for each shared port. */
  private async descriptors(): Promise<Opened[]> {
    const opened: Opened[] = [];
    for (const [kind, shared] of this.shared) {
      const { host } = this.config.listeners[kind];
      opened.push({ kind, host, port: shared.port, fd: await shared.descriptor() });
    }
    return opened;
  }

  private async listen(thread: Thread): Promise<readonly Opened[]> {
    const answer = thread.next('listening', 'listen-failed');
    const others = this.opened.filter(({ kind }) => !this.shared.has(kind));
    thread.send({ kind: 'listen', opened: [...(await this.descriptors()), ...others] });
    const died = thread.ended.then(() => {
      throw new Error(`thread ${thread.name} ended before it listened`);
    });
    const report = await Promise.race([answer, died]);
    if (report.kind === 'listen-failed') throw new ShoalError(report.code, report.message);
    return this.opened.length > 0 ? this.opened : report.opened;
  }

  private onEnd(thread: Thread, error: unknown): void {
    if (this.stopping !== undefined || !this.ready) return;
    this.log.error({ thread: thread.name, err: error }, 'a thread died and is started again');
    this.block.values[THREAD_RESTARTS]! += 1;
    this.down.add(thread.name);
    this.restart(thread).catch(failure => {
      this.log.error({ thread: thread.name, err: failure }, 'the thread does not start');
      setTimeout(() => this.onEnd(thread, failure), RESTART_DELAY_MS).unref();
    });
  }

  /** The successor gets fresh rings; everybody else is told before it starts. */
  private async restart(thread: Thread): Promise<void> {
    this.watch.buried(thread);
    thread.bury();
    this.control.groups.ofPeer(thread.peer)?.peerLost(thread.peer);
    if (thread.role === 'apply' && this.stored !== undefined) forgetStoredClients(this.stored);
    if (thread.linkedAs !== undefined) this.control.remote.listens(thread.linkedAs, 0);
    if (thread.role === 'mqtt') releaseThreadSlots(this.admission.memory, thread.index);
    const nowMs = performance.now();
    const recent = (this.deaths.get(thread) ?? []).filter(atMs => nowMs - atMs < RESTART_WINDOW_MS);
    this.deaths.set(thread, [...recent, nowMs]);
    if (recent.length > 0) await new Promise(resolve => setTimeout(resolve, RESTART_DELAY_MS));
    this.memory.renew(thread.peer);
    this.control.replace(thread.peer, this.memory.link(MAIN, thread.peer));
    for (const other of this.threads) {
      if (other === thread) continue;
      other.send({
        kind: 'peer-replaced',
        peer: thread.peer,
        link: this.memory.link(other.peer, thread.peer),
      });
    }
    await this.launch(thread);
    this.control.remote.tellAgain();
    if (thread.role === 'mqtt') await this.listen(thread);
    this.down.delete(thread.name);
    this.log.info({ thread: thread.name }, 'the thread runs again');
  }

  // -- watching ----------------------------------------------------------------------------------------------

  private async openMetrics(): Promise<HttpListener> {
    const { openMetricsServer } = await import('./metrics/server.js');
    const { kvMetrics } = await import('./metrics/kv.js');
    const { host, port } = this.config.metrics;
    const threads = () => [
      { thread: 'main', block: this.block },
      ...this.threads.map(({ name, block }) => ({ thread: name, block })),
    ];
    const { cluster, groups } = this.control;
    const more = cluster === undefined ? [] : [...cluster.metrics, ...kvMetrics(...groups.all)];
    return openMetricsServer({ host, port, threads, status: () => this.status(), more });
  }

  private loadOf(vitals: Vitals): NodeLoad {
    const blocks = [this.block, ...this.threads.map(({ block }) => block)];
    return {
      connections: total(blocks, CONNECTIONS, TRANSPORTS),
      utilization: Math.max(...blocks.map(({ values }) => values[LOOP_UTILIZATION]!)),
      loopDelayMs: vitals.loopDelayMs(),
    };
  }

  private status(): NodeStatus {
    const reasons = [...this.down].map(name => `thread ${name} is down`);
    const healthy = ![...this.deaths.values()].some(times => times.length > RESTARTS_MAX);
    if (this.stopping !== undefined) reasons.push('the node is stopping');
    else if (!this.ready) reasons.push('the node is starting');
    for (const fault of [this.disk?.fault(), this.control.maintenance.reason])
      if (fault !== undefined) reasons.push(fault);
    const ready = reasons.length === 0;
    if (this.withoutMajority !== undefined) reasons.push(this.withoutMajority);
    return { healthy, ready, reasons };
  }

  private get withoutMajority(): string | undefined {
    return this.majorities.find(({ reason }) => reason !== undefined)?.reason;
  }

  private startSys(): Closable {
    const blocks = [this.block, ...this.threads.map(({ block }) => block)];
    const [shard] = this.with('mqtt');
    return announceSys(this.config.sys.intervalSeconds, blocks, (bytes, end) =>
      this.control.send(shard!.peer, bytes, 0, end),
    );
  }

  // -- the end -----------------------------------------------------------------------------------------------

  private async stop(): Promise<void> {
    this.control.maintenance.close();
    this.control.tenantMover.close();
    const endMs = performance.now() + this.config.shutdown.timeoutMs;
    /** Whoever answers us may stop as well: each step has a share of what is left, and the next ones have the rest. */
    const share = (part: number) => Math.max(0, endMs - performance.now()) * part;
    // Clients that go to other nodes find leaders there, and those that are still here do not notice.
    await this.control.cluster?.handOver(share(1 / 4));
    // What waits for a majority that is gone may wait for ever.
    const isLed = this.withoutMajority === undefined;
    await sendClientsAway(this.with('mqtt'), share(isLed ? 1 / 2 : 1 / 4));
    await this.control.cluster?.leave(share(2 / 3));
    await this.abort();
  }

  /** Ends all threads, top first, and closes everything. `cause`: why it does not start. */
  async abort(cause?: unknown): Promise<void> {
    this.cause = cause;
    this.stopping ??= Promise.resolve();
    const { timeoutMs } = this.config.shutdown;
    await Promise.all(this.with('mqtt').map(thread => thread.stop(timeoutMs)));
    this.control.groups.close();
    await Promise.all(this.with('match', 'apply').map(thread => thread.stop(timeoutMs)));
    await Promise.all(this.pools.map(pool => pool.destroy()));
    await this.scope.close();
    this.watch.close();
  }

  /** A thread cannot be ended, nor replaced: its successor would wait for what it holds. Its supervisor starts the node again. */
  private die(thread: string): void {
    this.log.error(
      { thread, err: this.cause },
      'a thread neither lives nor ends: the process kills itself, to be started again; what was acknowledged is stored',
    );
    dieBy('SIGKILL');
  }
}
