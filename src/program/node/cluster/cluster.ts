import type {
  ClusterPart,
  ClusterState,
  JoinStep,
  LinkHealth,
  MembershipStatus,
  Modules,
} from '../../../admin/control/cluster.js';
import type { Finding } from '../../../admin/control/finding.js';
import { readClusterKeys, readTls } from '../../../broker/config/cluster.js';
import type { Config } from '../../../broker/config/config.js';
import { Overlay } from '../../../cluster/overlay/overlay.js';
import type { RpcHost } from '../../../cluster/rpc/io/rpc-host.js';
import { UnderlayDriver } from '../../../cluster/underlay/io/driver.js';
import type { StreamTls } from '../../../cluster/underlay/io/stream-tls.js';
import type { Address, HostId } from '../../../cluster/underlay/message.js';
import { DEFAULT_TIMING } from '../../../cluster/underlay/timing.js';
import { type HostEvent, Underlay, type UnderlayTiming } from '../../../cluster/underlay/underlay.js';
import type { Env } from '../../../common/base/env.js';
import { HybridClock } from '../../../common/base/hlc.js';
import { within } from '../../../common/base/io/timeout.js';
import { packageVersion } from '../../../common/base/io/version.js';
import type { WatchedFile } from '../../../common/base/io/watched-file.js';
import { type Closable, Scope } from '../../../common/base/scope.js';
import type { ClusterStores } from '../../../storage/store/relay/store-groups.js';
import type { PersistentClock } from '../process/persistent-clock.js';
import { advertisedAddress } from './address.js';
import { warnWhileAlone } from './alone-warning.js';
import { BootstrapGate } from './bootstrap-gate.js';
import { ConflictWatch } from './conflict-watch.js';
import { watchCredentials } from './credentials.js';
import { logHostEvent } from './host-events.js';
import { JoinWatch } from './join-watch.js';
import type { MembersFile } from './members-file.js';
import { openRpcPort } from './rpc-port.js';
import type { StoredData } from './stored-data.js';

/** A leaving node waits this long for running calls, and at most a third of its time-out for leaving. */
const DRAIN_MS_MAX = 1_500;

/** How long this node's stores may take to transfer their leaderships. */
const HAND_OVER_MS_MAX = 3_000;

/** Leaving normally takes about a second. A node waits no longer than this for it. */
const LEAVE_MS_MAX = 4_000;

/**
 * Creates the cluster membership without binding any port. Throws SHOAL_CLUSTER_KEY, SHOAL_CLUSTER_ADDRESS or
 * SHOAL_TLS_CERTIFICATE.
 */
export async function makeCluster(
  config: Config,
  env: Env,
  options: ClusterOptions,
): Promise<ClusterMembership> {
  const keys = await readClusterKeys(config);
  const address = await advertisedAddress(config, env.log);
  const tls = await readTls(config, 'cluster');
  return new ClusterMembership(config, env, { ...options, keys, address, tls });
}

export interface ClusterOptions {
  /** The host id of this process. No other process ever has the same id. */
  readonly id: HostId;
  readonly time: PersistentClock;
  readonly stores: ClusterStores;
  readonly links: () => LinkHealth;
  readonly modules: () => Modules;
  readonly parts: readonly ClusterPart[];
  readonly data: StoredData;
  /** True if this node stores sessions or retained messages. */
  readonly isStoring: boolean;
  /** Returns whether this node has ever seen a range with data or with replicas (store/relay/bootstrap-marker.ts). */
  readonly hasSeenRanges: () => boolean;
  /** Undefined if the node has no data directory. */
  readonly membersFile: MembersFile | undefined;
  /** Disconnects and refuses all clients, or accepts them again. */
  readonly setRefusing: (isRefusing: boolean) => void;
  /** Refuses new clients while the node has not joined its cluster, or accepts them again. */
  readonly setJoining: (isJoining: boolean) => void;
  /** Called when an operator has evicted this node, after its parts have been told. */
  readonly evicted: () => void;
  /** The files of the cluster's keys and certificates are added to this list. */
  readonly watchedFiles: WatchedFile[];
}

interface Prepared extends ClusterOptions {
  readonly keys: readonly string[];
  readonly address: Address;
  readonly tls: StreamTls | undefined;
}

/**
 * This node's membership in its cluster. It owns the underlay and overlay state machines and their driver, opens the RPC
 * port, passes the cluster's events to the node's parts, and logs membership events.
 *
 * A node that was evicted or has left keeps serving its own clients, alone: the operator's command concerns the
 * cluster, and a signal ends the process. An eviction disconnects all clients once, so that they notice and can connect
 * to another node.
 */
export class ClusterMembership implements ClusterState, Closable {
  readonly underlay: Underlay;
  readonly machine: Overlay;
  readonly driver: UnderlayDriver;
  readonly events = new Map<string, number>();
  readonly links: () => LinkHealth;
  readonly modules: () => Modules;
  standing: MembershipStatus = 'member';
  services: RpcHost | undefined;
  readonly joinWatch: JoinWatch;
  private readonly config: Config;
  private readonly env: Env;
  private readonly stores: ClusterStores;
  private readonly parts: readonly ClusterPart[];
  private readonly evicted: () => void;
  private readonly bootstrapGate: BootstrapGate;
  private readonly conflictWatch: ConflictWatch;
  private readonly files = new Scope();
  private readonly watchedFiles: WatchedFile[];
  /** The cluster keys as read at start-up. */
  private readonly keys: readonly string[];
  private isStarted = false;
  private handingOver: Promise<void> | undefined;
  private leaving: Promise<void> | undefined;
  private aloneWarning: Closable | undefined;

  constructor(config: Config, env: Env, options: Prepared) {
    const { keys, tls, time, stores, links, modules, parts, evicted } = options;
    const { cluster } = config;
    const clock = new HybridClock();
    this.config = config;
    this.env = env;
    this.stores = stores;
    this.parts = parts;
    this.links = links;
    this.modules = modules;
    this.evicted = evicted;
    this.keys = keys;
    this.watchedFiles = options.watchedFiles;
    const underlay = makeUnderlay(config, env, options);
    this.underlay = underlay;
    options.membersFile?.follow(() => underlay.addressesToRemember());
    this.conflictWatch = this.watchConflicts(options);
    this.joinWatch = this.watchJoin(options);
    this.machine = new Overlay({
      underlay,
      env,
      clock,
      // Every agent on this node belongs to an RPC service, a store or a cluster part.
      listener: output => {
        this.services?.onAgentOutput(output);
        stores.onAgentOutput(output);
        for (const part of parts) part.onAgentOutput?.(output);
      },
    });
    this.driver = new UnderlayDriver(
      {
        machine: this.machine,
        env,
        clock,
        time,
        environment: cluster.env,
        sockets: { host: cluster.host, port: cluster.port, ...(tls === undefined ? {} : { tls }) },
        keys,
        seeds: cluster.seeds,
      },
      // The overlay intercepts its own payloads and maps, and nothing else uses them yet.
      { event: event => this.onEvent(event), payload: () => undefined, crdt: () => undefined },
    );
    this.bootstrapGate = new BootstrapGate(
      this.machine,
      env.clock,
      membership => stores.setStatus(membership),
      () => underlay.identity.isExpectingData || this.joinWatch.lacksFounders,
    );
  }

  private watchConflicts({ data, setRefusing }: Prepared): ConflictWatch {
    const { underlay, config, env } = this;
    const withdrawn = () => {
      this.standing = 'left';
      this.leaving ??= Promise.resolve();
      this.detachFromCluster();
    };
    return new ConflictWatch({
      underlay,
      data,
      dataDir: config.node.dataDir,
      log: env.log,
      setRefusing,
      withdrawn,
    });
  }

  private watchJoin({ data, isStoring, hasSeenRanges, setJoining }: Prepared): JoinWatch {
    return new JoinWatch({
      config: this.config.cluster,
      setJoining,
      state: () => ({
        knowsRanges: data.keySpaces().length > 0 || hasSeenRanges(),
        canFound: isStoring,
        founders: data.storingNodes,
        hasOtherHosts: this.machine.hosts().length > 1,
        isSettled: this.bootstrapGate.isSettled,
        seeds: this.driver.seeds(),
        silentSeeds: this.machine.seedStates().flatMap(seed => (seed.answeredMs === 0 ? seed.address : [])),
      }),
    });
  }

  addJoinStep(step: JoinStep): void {
    this.joinWatch.addStep(step);
  }

  get joining(): Finding | undefined {
    return this.isStarted ? this.joinWatch.finding : undefined;
  }

  get yielded(): Finding | undefined {
    return this.conflictWatch.finding;
  }

  get address(): Address {
    return this.machine.self.address;
  }

  /** Binds the ports and starts to contact the seeds. Throws SHOAL_LISTEN_IN_USE or SHOAL_LISTEN_FAILED. */
  async start(): Promise<void> {
    // RPC opens first, so that any host that discovers this one can call it.
    const { services, context } = await openRpcPort(this, this.config, this.env);
    this.services = services;
    for (const part of this.parts) part.join(context);
    this.stores.join(context);
    await this.driver.start();
    this.isStarted = true;
    this.bootstrapGate.check();
    this.conflictWatch.start();
    this.joinWatch.start();
    const renewed = () => {
      for (const part of this.parts) part.onCredentialsRenewed?.();
    };
    const { config, driver, keys, files, watchedFiles } = this;
    await watchCredentials(
      { config, log: this.env.log, driver, services, keys, renewed, watchedFiles },
      files,
    );
    const { env, seeds } = config.cluster;
    this.aloneWarning = warnWhileAlone(this, seeds, this.env.log);
    this.env.log.info(
      { address: this.address, rpc: services.address, env, seeds, id: this.machine.self.id },
      'the cluster port is open',
    );
  }

  /** Transfers the leaderships of this node's stores. Called before clients are disconnected and before leaving. */
  handOver(timeoutMs = HAND_OVER_MS_MAX): Promise<void> {
    this.handingOver ??= this.stores.drain(Math.min(HAND_OVER_MS_MAX, timeoutMs));
    return this.handingOver;
  }

  /** Leaves the cluster and continues alone. Resolves when the other hosts have been told or the time-out expires. */
  leave(timeoutMs = LEAVE_MS_MAX): Promise<void> {
    if (!this.isStarted || this.standing === 'evicted') return Promise.resolve();
    this.leaving ??= this.leaveGracefully(Math.min(LEAVE_MS_MAX, timeoutMs));
    return this.leaving;
  }

  private async leaveGracefully(timeoutMs: number): Promise<void> {
    await this.handOver();
    await Promise.all(this.parts.map(part => part.beforeLeaving?.(timeoutMs / 3)));
    this.detachFromCluster();
    await this.services?.drain(Math.min(DRAIN_MS_MAX, timeoutMs / 3));
    await within((timeoutMs * 2) / 3, this.driver.leave());
    this.standing = 'left';
    await this.driver.close();
    await this.services?.close();
    this.env.log.info({ address: this.address }, 'this node has left the cluster');
  }

  /** Tells the parts and stores that this node is no longer in a cluster. */
  private detachFromCluster(): void {
    const { id } = this.machine.self;
    this.bootstrapGate.close();
    for (const part of this.parts) part.leftCluster?.();
    this.stores.leftCluster({ isSettled: false, self: id, hosts: new Set([id]) });
  }

  async close(): Promise<void> {
    this.aloneWarning?.close();
    this.conflictWatch.close();
    this.joinWatch.close();
    this.bootstrapGate.close();
    await this.files.close();
    await this.leave();
    await this.driver.close();
    await this.services?.close();
  }

  // -- Events ------------------------------------------------------------------------------------------------

  private onEvent(event: HostEvent): void {
    const name = event.kind === 'gone' ? `gone_${event.reason}` : event.kind.replace('-', '_');
    this.events.set(name, (this.events.get(name) ?? 0) + 1);
    this.bootstrapGate.check();
    for (const part of this.parts) part.refresh?.(event);
    if (event.kind === 'self-evicted') {
      this.standing = 'evicted';
      this.detachFromCluster();
      this.evicted();
    }
    logHostEvent(this.env.log, event, this.machine.hosts());
  }
}

function makeUnderlay(
  { cluster, node }: Config,
  env: Env,
  { id, address, data, membersFile }: Prepared,
): Underlay {
  const names = { id, name: node.name, address, version: packageVersion(), environment: cluster.env };
  return new Underlay({ ...names, timing: timingOf(cluster), data, remembered: membersFile?.addresses }, env);
}

function timingOf({ probeIntervalMs, probeTimeoutMs, seedRetryMsMax }: Config['cluster']): UnderlayTiming {
  const seedRetryMs = Math.min(DEFAULT_TIMING.seedRetryMs, seedRetryMsMax);
  return { ...DEFAULT_TIMING, probeIntervalMs, probeTimeoutMs, seedRetryMs, seedRetryMaxMs: seedRetryMsMax };
}
