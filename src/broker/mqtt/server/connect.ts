import { PRESSURE } from '../../../common/base/memory-pressure.js';
import {
  CONNECT_REFUSAL,
  CONNECT_REFUSALS,
  CONNECTS,
  TRANSPORT_INDEX,
} from '../../../common/base/metrics.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { LOCAL, NOBODY, type Owner, ownerOf, UNCHECKED } from '../../../common/contract/owner.js';
import type { Identity } from '../../../common/plugin/plugin.js';
import type { Waiter } from '../../auth/semaphore.js';
import {
  CONNACK,
  type ConnectPacket,
  pointsElsewhere,
  REASON,
  type UnsupportedVersionPacket,
} from '../../codec/codec.js';
import { encodeConnack, encodeUnsupportedVersion } from '../../codec/encoder.js';
import type { BanCandidate } from '../../records/bans.js';
import { type Accepted, type AuthHandshake, authenticate } from '../auth/authentication.js';
import { type GatedHandshake, STALE_RECORDS } from '../auth/records-gate.js';
import type { ClientName } from '../connection/client-log.js';
import type { Connection } from '../connection/connection.js';
import { SILENCE_MS_PER_SECOND } from '../connection/keep-alive.js';
import type { AuthVersions } from '../connection/listener-access.js';
import { quotaReached } from '../message/tenant.js';
import { STORE_LOSS } from '../peers/store-loss.js';
import type { Policy } from '../policy/policy.js';
import { Resuming } from '../retained/output-order.js';
import type { Session } from '../session/session.js';
import { recheck } from '../subscriptions/recheck.js';
import { UNPREPARED } from '../tenants/preparation.js';
import { REDIRECTED, redirectionCode } from '../tenants/shard-tenants.js';
import type { ClientConnection } from './client-connection.js';
import { checkConnect, KEEP_ALIVE_NEVER, negotiateKeepAlive, successConnack } from './negotiation.js';
import { OTHER_USER, refusalKind } from './refusal-kind.js';
import { keepCleanWill } from './session-end.js';
import { type OpeningHandshake, SessionOpener } from './session-opener.js';

const NO_ATTRIBUTES = {};
const TRANSPORTS_COUNT = 4;

/**
 * The handshake from CONNECT to CONNACK. It checks the packet (negotiation.ts), authenticates the client
 * (auth/authentication.ts), opens the session (session-opener.ts), and then accepts or refuses the connection.
 */
export class Connect implements AuthHandshake, GatedHandshake, OpeningHandshake {
  readonly connection: ClientConnection;
  isOver = false;
  connectedMs = 0;
  exchange: object | null = null;
  exchangeSteps = 0;
  readonly waiter: Waiter = { cancel: undefined };
  private packet: ConnectPacket | null = null;
  private clientId = '';
  private isTenantAwaited = false;
  private accepted: Accepted | null = null;
  private opener: SessionOpener | null = null;
  /** The server to which the plugin redirects the client. */
  private otherServer: string | undefined;
  /** The versions from before the login, so that a change during the handshake is checked afterwards. */
  authVersions: AuthVersions;

  constructor(connection: ClientConnection) {
    this.connection = connection;
    this.authVersions = connection.access.versions;
  }

  /** Returns the client id and user name for the log, as far as the handshake has established them. */
  get client(): ClientName {
    const clientId = this.clientId || this.packet?.clientId;
    return {
      tenant: this.accepted?.tenant,
      clientId,
      user: this.accepted?.user ?? this.packet?.userName ?? undefined,
    };
  }

  /** Returns the names that bans match. Before authentication, only the bans for all tenants can apply. */
  get banCandidate(): Omit<BanCandidate, 'address'> {
    const { accepted, clientId, packet } = this;
    return { tenant: accepted?.tenant, clientId, user: accepted?.user ?? packet?.userName ?? undefined };
  }

  /** True while the handshake waits for a password check, for its turn, for its tenant, or for a store. */
  get isQueued(): boolean {
    return this.waiter.cancel !== undefined || this.isTenantAwaited || this.opener?.isWaiting === true;
  }

  get owner(): Owner {
    if (this.connection.policy.features.takeoverByOtherUsers) return UNCHECKED;
    const { user, isUnverified } = this.accepted!;
    if (!isUnverified && user !== '') return ownerOf(user, this.clientId);
    return this.connection.access.isLocal ? LOCAL : NOBODY;
  }

  get authMethod(): string | null {
    return this.packet!.authenticationMethod;
  }

  begin(packet: ConnectPacket | UnsupportedVersionPacket): void {
    const { connection } = this;
    const { turns, io, hooks, sessions, server } = connection;
    if (packet.kind === 'unsupported-version') {
      hooks.monitor?.refused(connection, REASON.unsupportedProtocolVersion, 'the protocol is not supported');
      connection.sendPacket(CONNACK, encodeUnsupportedVersion(packet.protocolLevel));
      io.counters.values[CONNECT_REFUSALS + CONNECT_REFUSAL.PROTOCOL]! += 1;
      const fields = { reasonCode: REASON.unsupportedProtocolVersion, protocolLevel: packet.protocolLevel };
      io.clientLog.refused(connection, fields, 'its protocol is not supported');
      return connection.close();
    }
    this.packet = packet;
    connection.setPolicy(connection.policy); // An internal session is exempt before its tenant is known.
    connection.version = packet.version;
    connection.packetBytesMax = packet.packetBytesMax;
    connection.wantsProblems = packet.requestProblemInformation;
    // MQTT 5 has a reason code for an imposed limit (3.2.2.2). MQTT 3 clients get "server unavailable".
    if (!connection.socket.admitted)
      return this.refuse(
        REASON.quotaExceeded,
        connection.access.isLimited
          ? 'the listener or the broker has as many connections as its connectionsMax allows'
          : 'the broker has as many connections as limits.connectionsMax allows',
      );
    if (server.redirectReason > 0)
      return this.refuse(server.redirectReason, 'this node takes no new clients now');
    if (server.isJoining && this.isScreened)
      return this.refuse(REASON.useAnotherServer, 'this node has not joined its cluster yet');
    if (this.refuseIfShortOfMemory()) return;
    if (!server.takeConnect())
      return this.refuse(REASON.connectionRateExceeded, 'too many clients connect at once');
    this.connectedMs = turns.clusterMs();
    const unreadMs = this.isScreened ? (sessions.cluster?.stalls.unreadMs() ?? 0) : 0;
    if (unreadMs === 0) this.logIn();
    else this.logInAfterStall(unreadMs);
  }

  refuseIfShortOfMemory(): boolean {
    const isShort = this.connection.io.pressure.memoryPressure === PRESSURE.NO_CONNECTIONS && this.isScreened;
    if (isShort) this.refuse(REASON.quotaExceeded, 'this node is short of memory');
    return isShort;
  }

  /**
   * Delays a CONNECT that has waited through a stall until the end of its socket would have been read, because its client
   * may have given up. If further input hides that end, it counts as older than all connections made during the stall.
   */
  private logInAfterStall(unreadMs: number): void {
    const { connection } = this;
    connection.turns.atNextTick(() => {
      connection.watchForClose();
      connection.turns.atNextTick(() => {
        if (!connection.watchForClose()) this.connectedMs -= unreadMs;
        if (!this.isOver) this.passGate();
      });
    });
  }

  passGate(): void {
    const { turns, access } = this.connection;
    turns.beginTurn();
    this.authVersions = access.versions;
    this.logIn();
    turns.endTurn();
  }

  /** Continues with the steps that depend on the records: the tenants' settings, the bans and the login. */
  private logIn(): void {
    const { connection } = this;
    const { sessions, server } = connection;
    const packet = this.packet!;
    const passage = server.records.gate?.decide(this, connection.access.name);
    if (passage === 'wait') return;
    if (passage === 'refuse') return this.refuse(REASON.serverUnavailable, STALE_RECORDS);
    const refusal = this.refusalBy(sessions.tenants.policyAt(connection.access, connection.policy));
    if (refusal !== null && !sessions.tenants.mayOverride) return this.refuse(refusal[0], refusal[1]);
    this.clientId = packet.clientId === '' ? server.assignClientId() : packet.clientId;
    const tenant = connection.socket.bridge?.tenant;
    if (tenant !== undefined) this.onAuthenticated({ kind: 'accept', tenant, user: '' });
    else if (!server.closeIfBanned(connection)) authenticate(this, packet);
  }

  onAuthenticated(accepted: Accepted): void {
    if (this.clientId.startsWith(BRIDGE_ID_PREFIX) && this.isScreened)
      return this.refuse(REASON.clientIdentifierNotValid, 'the client identifier is reserved for a bridge');
    const { tenant, user, attributes, grant } = accepted;
    if (this.connection.server.records.gate?.refusesTenant(this.connection.access.name, tenant))
      return this.refuse(REASON.serverUnavailable, STALE_RECORDS);
    if (this.connection.server.preparation.isDue(tenant) && this.awaitsPreparation(accepted)) return;
    const plain = { tenant, user, clientId: this.clientId, attributes: attributes ?? NO_ATTRIBUTES };
    const identity = grant ? { ...plain, grant } : plain;
    this.accepted = accepted;
    this.connection.hooks.monitor?.authenticated(this.connection, this.packet!);
    if (this.connection.server.closeIfBanned(this.connection)) return;
    if (!this.enterTenant(identity)) return;
    this.opener = new SessionOpener(this.connection.sessions, this, this.packet!, identity);
    this.opener.open();
  }

  /** Returns true if the handshake goes on later. The sessions of sinks and queues are part of the preparation. */
  private awaitsPreparation(accepted: Accepted): boolean {
    const { turns, socket, sessions, server } = this.connection;
    if (socket.bridge?.receiver !== undefined || !sessions.tenants.isActive(accepted.tenant)) return false;
    this.isTenantAwaited = true;
    server.preparation.wait(accepted.tenant, isPrepared => {
      this.isTenantAwaited = false;
      if (this.isOver) return;
      turns.beginTurn();
      if (isPrepared) this.onAuthenticated(accepted);
      else this.refuse(REASON.serverUnavailable, UNPREPARED);
      turns.endTurn();
    });
    return true;
  }

  /** Applies the settings of the tenant and the listener to the connection. Returns false if they refuse the client. */
  private enterTenant(identity: Identity): boolean {
    const { connection } = this;
    const { tenants } = connection.sessions;
    const account = tenants.accountOf(identity.tenant);
    const policy = tenants.policyAt(connection.access, account.policy);
    connection.setPolicy(policy);
    const refusal = this.refusalBy(policy);
    if (policy.refusal !== undefined) this.refuse(REASON.notAuthorized, policy.refusal);
    else if (account.isUnsettled)
      this.refuse(REASON.serverUnavailable, "the tenant's settings are unavailable");
    else if (refusal !== null) this.refuse(refusal[0], refusal[1]);
    else if (!this.isRedirected(identity) && connection.policy.rules.hasQuotas && !account.takeConnect())
      this.refuse(REASON.quotaExceeded, quotaReached('connectsPerSecond'));
    return !this.isOver;
  }

  private get isScreened(): boolean {
    return this.connection.policy.rules.isScreened;
  }

  private refusalBy(policy: Policy): ReturnType<typeof checkConnect> {
    return this.isScreened ? checkConnect(this.packet!, policy) : null;
  }

  private isRedirected(identity: Identity): boolean {
    const redirection = this.connection.sessions.tenants.redirectionOf(this.connection, identity);
    if (redirection === undefined) return false;
    this.otherServer = redirection.serverReference;
    this.refuse(redirectionCode(redirection), REDIRECTED);
    return true;
  }

  /** Makes the session visible to routing and sends CONNACK. */
  onSessionReady(session: Session, present: boolean, pendingPubrels: readonly number[]): void {
    const { connection, packet } = this;
    const { turns, io, hooks, sessions } = connection;
    this.isOver = true;
    connection.connect = null;
    connection.session = session;
    session.authVersions = this.authVersions;
    connection.connectedAtMs = turns.clusterMs();
    connection.cleanStart = packet!.cleanStart;
    sessions.add(session);
    this.opener!.attachStored(session);
    const { version } = connection;
    const { limits } = connection.policy;
    if (version === 5 && packet!.topicAliasMax > 0 && limits.topicAliasMax > 0) {
      connection.aliases = new Map();
      connection.aliasMax = Math.min(packet!.topicAliasMax, limits.topicAliasMax);
    }
    const agreed = negotiateKeepAlive(packet!, limits);
    connection.silenceMsMax = agreed === KEEP_ALIVE_NEVER ? 0 : agreed * SILENCE_MS_PER_SECOND; // [MQTT-3.1.2-22]
    io.counters.values[connectsCounterOf(connection)]! += 1;
    connection.lastReceivedMs = turns.monotonicMs();
    session.opened = true;
    keepCleanWill(session);
    sessions.count(session, 1);
    const { storedQueue } = session;
    io.clientLog.lifecycle(connection, 'a client is connected');
    hooks.observer?.connected?.(session.identity);
    hooks.events?.connected(session);
    const fields = successConnack(session, packet!, this.accepted!, present, agreed);
    const connack = encodeConnack(version, fields, connection.packetBytesMax);
    // Null means that the CONNACK exceeds the client's Maximum Packet Size [MQTT-3.1.2-24].
    if (connack === null) return connection.close('drop-will');
    connection.sendPacket(CONNACK, connack);
    storedQueue?.start(pendingPubrels);
    if (storedQueue?.resumedSeq) session.onControl(new Resuming(session));
    session.outputOrder?.beginHold();
    // A reload during the handshake must apply before the packets that wait behind CONNECT.
    if (this.authVersions.hooks !== connection.access.versions.hooks)
      recheck(session, connection.access.versions);
    if (!session.ended) sessions.queueMembers?.onConnected(session);
    connection.resumeAfterConnect();
    // The tenant may have moved to another store thread during the handshake.
    if (storedQueue !== null && !session.router.stores.isOfTenant(storedQueue.store, session.tenant))
      session.onStoreLost(STORE_LOSS.MOVED);
    turns.endTurn();
  }

  /** Sends a CONNACK with the reason for the refusal, and closes the connection [MQTT-3.1.4-6]. Only operators see `detail`. */
  refuse(reasonCode: number, reason: string, clause?: string, detail?: string): void {
    if (this.isOver) return;
    const reasonText = detail === undefined ? reason : `${reason} (${detail})`;
    this.connection.io.clientLog.refused(this.connection, { reasonCode, clause }, reasonText);
    this.sendRefusal(reasonCode, reason, reasonText);
  }

  refuseOtherUser(ownerName: string | undefined): void {
    if (this.isOver) return;
    const reasonCode = REASON.clientIdentifierNotValid;
    const because = ownerName && `its owner is the user ${JSON.stringify(ownerName)}`;
    this.connection.io.clientLog.refused(this.connection, { reasonCode }, OTHER_USER, because);
    this.sendRefusal(reasonCode, OTHER_USER, OTHER_USER);
  }

  /** The client gets `reason`, and operators get `reasonText`. */
  private sendRefusal(reasonCode: number, reason: string, reasonText: string): void {
    const { connection } = this;
    const { io, hooks, server } = connection;
    hooks.monitor?.refused(connection, reasonCode, reasonText);
    server.disconnects.refused(connection, this.accepted?.tenant, reasonCode, reasonText);
    io.counters.values[CONNECT_REFUSALS + refusalKind(reasonCode, reason)]! += 1;
    const reasonString = connection.wantsProblems ? reason : undefined;
    const serverReference = pointsElsewhere(reasonCode)
      ? (this.otherServer ?? server.serverReference)
      : undefined;
    const connack = { reasonCode, sessionPresent: false, reasonString, serverReference };
    connection.sendPacket(CONNACK, encodeConnack(connection.version, connack, connection.packetBytesMax));
    connection.close();
  }

  /** Ends the handshake because the connection closed before CONNACK. */
  abandon(): void {
    this.waiter.cancel?.();
    this.connection.server.records.gate?.forget(this);
    this.isOver = true;
    this.opener?.abandon();
  }
}

/** The counters of accepted CONNECTs are ordered by the version, and then by the transport. */
function connectsCounterOf({ version, socket }: Connection): number {
  return CONNECTS + TRANSPORTS_COUNT * (version - 3) + TRANSPORT_INDEX[socket.transport];
}
