import type { ClusterEnv } from '../../../common/base/env.js';
import { PRESSURE } from '../../../common/base/memory-pressure.js';
import type { ClientKey } from '../../../common/clients/scan.js';
import type { StopPlan } from '../../../common/contract/stop.js';
import { birthFilterOf } from '../../../common/sparkplug/topics.js';
import type { Access } from '../../auth/auth.js';
import { REASON } from '../../codec/codec.js';
import type { Limits } from '../../config/limits.js';
import type { Accept, OnRejected } from '../../transport/transport.js';
import type { LoginRecords } from '../auth/ban-check.js';
import type { WillPolicy } from '../connection/connection.js';
import type { Io } from '../connection/connection-output.js';
import { ConnectionTable, type Sweeper } from '../connection/connection-table.js';
import { DisconnectLog } from '../connection/disconnect-log.js';
import { KeepAlive } from '../connection/keep-alive.js';
import type { ListenerAccess } from '../connection/listener-access.js';
import { sampleOutput } from '../connection/undelivered-output.js';
import type { Policy } from '../policy/policy.js';
import type { Session } from '../session/session.js';
import type { ShardSessions } from '../session/sessions.js';
import { closeIfExpired, recheck, recheckRights } from '../subscriptions/recheck.js';
import { TenantPreparation } from '../tenants/preparation.js';
import type { Turns } from '../thread/turns.js';
import { ClientConnection } from './client-connection.js';
import { Dismissals } from './dismissals.js';
import { PauseChecks } from './pause-checks.js';
import { ThreadStop } from './thread-stop.js';

/** A faster CONNECT is answered even if its client has closed its half of the socket, as a probe with netcat does. */
const SLOW_CONNECT_MS = 500;
/** A node that is short of memory waits only this long for a CONNECT, which it would refuse. */
const SHORT_CONNECT_TIMEOUT_MS = 2000;
/** A session frees its reusable memory after this silence. */
const SHRINK_AFTER_MS = 5000;
/** A quiet connection is checked at least this often, so that a login expires even if the wall clock has jumped. */
const QUIET_MS_MAX = 60_000;

export interface ServerOptions {
  readonly env: ClusterEnv;
  readonly limits: Limits;
  /** The Server Reference given to clients that are redirected (MQTT 5, 3.14.2.2.5). */
  readonly serverReference?: string | undefined;
  /** Counts a CONNECT against the node's rate limit. Returns false if the limit is reached. */
  readonly takeConnect: () => boolean;
}

/** Accepts the connections of one thread, checks their time-outs and their rights, and ends them. */
export class Server implements Sweeper<ClientConnection> {
  /** The reason code that redirects new clients to another node, or 0 while this node accepts them. */
  redirectReason = 0;
  /** True while the node is new to its cluster, and admits only the broker's own sessions. */
  isJoining = false;
  draining = false;
  stop: ThreadStop | null = null;
  readonly serverReference: string | undefined;
  readonly takeConnect: () => boolean;
  readonly sessions: ShardSessions;
  readonly records: LoginRecords;
  readonly preparation = new TenantPreparation();
  readonly connections: ConnectionTable<ClientConnection>;
  readonly disconnects: DisconnectLog;
  readonly dismissals: Dismissals;
  /** Null on a standalone node. */
  readonly pauseChecks: PauseChecks | null;
  private readonly io: Io;
  private readonly turns: Turns;
  private readonly random: ClusterEnv['random'];
  private readonly listeners = new Set<ListenerAccess>();
  private readonly keepAlive = new KeepAlive();
  private checksBans = false;
  private tenantsVersion = 0;

  constructor(options: ServerOptions, sessions: ShardSessions, records: LoginRecords) {
    this.serverReference = options.serverReference;
    this.takeConnect = options.takeConnect;
    this.random = options.env.random;
    this.sessions = sessions;
    this.records = records;
    this.io = sessions.io;
    this.turns = sessions.turns;
    this.connections = new ConnectionTable(this.io.counters, this);
    this.disconnects = new DisconnectLog(options.limits);
    this.dismissals = new Dismissals(this.io);
    this.pauseChecks = sessions.cluster && new PauseChecks(sessions.cluster.willCheck);
    sessions.tenants.onAwarenessChanged = tenant => this.recheckCertificateReaders(tenant);
  }

  private recheckCertificateReaders(tenant: string): void {
    const readers: Session[] = [];
    for (const session of this.sessions.from({ tenant, clientId: '' })) {
      if (session.tenant.name !== tenant) break;
      const matching = session.subscriptions.where(
        one => birthFilterOf(one.group?.filter ?? one.filter) !== undefined,
      );
      if (matching.length > 0) readers.push(session);
    }
    for (const session of readers) if (!session.ended) recheckRights(session);
    this.turns.endTurn();
  }

  /** Returns the function that accepts the connections of a listener. */
  acceptorOf(access: ListenerAccess): Accept {
    this.listeners.add(access);
    access.isSparkplugAware = tenant => this.sessions.tenants.policyOf(tenant).features.sparkplugAware;
    return socket => {
      const connection = new ClientConnection(this, socket, this.connections.nextId(), access);
      this.connections.add(connection);
      // A TLS or WebSocket handshake may end after its listener has closed.
      if (this.draining || !this.listeners.has(access)) connection.close();
      return connection;
    };
  }

  /** Gives a listener the hooks of a reload. Its clients are checked at once, so that none acts without a valid login. */
  replaceHooks(access: ListenerAccess, hooks: Access): void {
    if (access.versions.hooks === hooks) return;
    access.use(hooks);
    this.connections.wakeAll();
    this.turns.beginTurn();
    for (const { session } of this.connections.of(access))
      if (session !== null && !session.ended) recheck(session, access.versions);
    this.turns.endTurn();
  }

  /** Disconnects the clients of a listener that a reload has removed. */
  removeListener(access: ListenerAccess, willPolicy: WillPolicy): void {
    this.listeners.delete(access);
    this.turns.beginTurn();
    for (const connection of this.connections.of(access))
      connection.dismiss(REASON.serverShuttingDown, 'the listener is closed', willPolicy);
    this.turns.endTurn();
  }

  /** Returns a client's policy. That of an absent client follows its last listener, if this thread remembers it. */
  policyOf(client: ClientKey): Policy {
    const { tenants } = this.sessions;
    const access = this.sessions.get(client)?.connection.access ?? this.disconnects.lastLogin(client)?.access;
    const ofTenant = tenants.policyOf(client.tenant);
    return access === undefined ? ofTenant : tenants.policyAt(access, ofTenant);
  }

  readonly notAdmitted: OnRejected = (remoteAddress, remotePort, reason) => {
    this.io.clientLog.notAdmitted(remoteAddress, remotePort, reason);
    this.sessions.hooks.monitor?.notAdmitted(remoteAddress ?? '', reason);
  };

  assignClientId(): string {
    let id = 'shoal-';
    for (let i = 0; i < 4; i++) id += this.random.u32().toString(36).padStart(7, '0');
    return id;
  }

  /**
   * Closes all connections. MQTT 5 clients get reason code 0x8B, or a redirection if a Server Reference is configured.
   */
  drain(willPolicy: WillPolicy, plan: StopPlan = { stores: [], cleanWills: 'none' }): ThreadStop {
    this.draining = true;
    const isPointed = this.serverReference !== undefined;
    const reason = isPointed ? REASON.useAnotherServer : REASON.serverShuttingDown;
    return (this.stop ??= new ThreadStop(this, plan, reason, willPolicy));
  }

  /** Disconnects the `countMax` oldest clients that have a session, or every connection if `countMax` is left out. */
  sendAway(reasonCode: number, reason: string, willPolicy: WillPolicy, countMax?: number): void {
    this.connections.disconnectOldest(reasonCode, reason, willPolicy, countMax);
    this.turns.endTurn();
  }

  // -- checks ------------------------------------------------------------------------------------------------

  /** Checks a tenth of the connections, and returns the number of that part. */
  tick(nowMs: number): number {
    this.pauseChecks?.observe(nowMs);
    for (const access of this.listeners) if (access.refresh()) this.connections.wakeAll();
    return this.connections.finishPart(nowMs);
  }

  beginPart(): void {
    const { version } = this.sessions.tenants;
    this.checksBans = this.records.bans.takeSweep();
    if (this.checksBans || version !== this.tenantsVersion) this.connections.wakeAll();
    this.tenantsVersion = version;
  }

  check(connection: ClientConnection, nowMs: number): number {
    this.checkTimeoutsAndRights(connection, nowMs);
    const { session } = connection;
    session?.queue.checkWindow(nowMs);
    if (
      session === null ||
      connection.stopped ||
      connection.readAhead !== null ||
      connection.backlog !== null
    )
      return 0;
    if (session.pendingCount > 0 || session.retainedFeed !== null || session.queue.inflightCount > 0)
      return 0;
    const shrinksAtMs = connection.lastReceivedMs + SHRINK_AFTER_MS;
    if (nowMs >= shrinksAtMs) session.shrink();
    const expiresAtMs = session.identity.grant?.expiresAtMs ?? Number.POSITIVE_INFINITY;
    return Math.min(
      nowMs < shrinksAtMs ? shrinksAtMs : nowMs + QUIET_MS_MAX,
      nowMs + expiresAtMs - this.turns.dateMs(),
      this.keepAlive.dueMs(connection, nowMs, this.io.limits.idleProbeSeconds),
    );
  }

  private checkTimeoutsAndRights(connection: ClientConnection, nowMs: number): void {
    const { limits } = this.io;
    const { tenants } = this.sessions;
    if (this.checksBans && this.closeIfBanned(connection)) return;
    const silentMs = nowMs - connection.lastReceivedMs;
    const { session } = connection;
    sampleOutput(connection);
    if (session !== null && (closeIfExpired(session) || tenants.sweep(session))) return;
    session?.retainedFeed?.pump();
    session?.compactPending();
    const { versions } = connection.access;
    if (session !== null && session.authVersions !== versions) recheck(session, versions);
    if (session === null) {
      const isQueued = connection.connect?.isQueued === true;
      if (connection.stopped && (isQueued || silentMs > SLOW_CONNECT_MS)) connection.watchForClose();
      // A wait that the broker imposes does not count against the client.
      if (isQueued) connection.lastReceivedMs = nowMs;
      else if (silentMs > limits.connectTimeoutMs) connection.onConnectTimeout();
      else if (connection.connect === null && silentMs > SHORT_CONNECT_TIMEOUT_MS && this.isShortOfMemory)
        connection.evict('this node is short of memory, and the client has not finished its CONNECT');
    } else if (connection.needsReadAhead(session, silentMs))
      this.turns.input.handle(connection, () => connection.readWhilePaused(nowMs));
    else if (this.keepAlive.hasExpired(connection, nowMs, limits.idleProbeSeconds))
      connection.onKeepAliveTimeout();
  }

  private get isShortOfMemory(): boolean {
    return this.io.pressure.memoryPressure === PRESSURE.NO_CONNECTIONS;
  }

  /** Refuses or disconnects a client if it is banned, and returns whether it was. A banned client's will is dropped. */
  closeIfBanned(connection: ClientConnection): boolean {
    const { bans } = this.records;
    if (bans.isEmpty) return false;
    const { socket, policy, session, connect } = connection;
    const client = session?.identity ?? connect?.banCandidate;
    if (client === undefined) return false;
    const tenant = policy.rules.hasTenantBans ? client.tenant : undefined;
    const reason = bans.reasonAgainst(
      { ...client, tenant, address: socket.remoteAddress },
      this.turns.dateMs(),
    );
    if (reason === undefined) return false;
    if (session === null) connect?.refuse(REASON.banned, reason);
    else {
      // DISCONNECT has no reason code for a ban (3.14.2.1).
      const reasonCode = REASON.administrativeAction;
      this.io.clientLog.rejected(connection, { reasonCode }, `a client is disconnected: ${reason}`);
      connection.disconnect(reasonCode, reason, 'drop-will');
    }
    return true;
  }
}
