import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import type { WillOrigin } from '../../../common/contract/will.js';
import type { Identity } from '../../../common/plugin/plugin.js';
import type { Access } from '../../auth/auth.js';
import type { PermitIssuer } from '../../auth/permits.js';
import { type DueWill, restoreLogin, saveLogin } from '../../auth/saved-login.js';
import type { Connection } from '../connection/connection.js';
import type { Io } from '../connection/connection-output.js';
import type { Dispatcher } from '../dispatch/dispatcher.js';
import type { ThreadHooks } from '../monitor/shard-monitor.js';
import type { Cluster } from '../publish/cluster.js';
import type { Flusher } from '../publish/flusher.js';
import type { Router } from '../routing/router.js';
import { finalTopicOf } from '../tenants/delayed-publish.js';
import type { ShardTenants } from '../tenants/shard-tenants.js';
import { type Decision, decide, whenDecided } from './async-acl.js';
import type { LoginRecords } from './ban-check.js';

type Hooks = Pick<Access, 'authenticator' | 'authorizer'>;

interface EndedSession {
  readonly identity: Identity;
  readonly connection: Connection;
  readonly rightsChanges: number;
}

/**
 * Judges wills at the moment when they are due, like a PUBLISH of their client. A will is dropped if its tenant is
 * suspended, its client is banned, or its topic is denied. A will that has waited in a session or on another node is
 * also dropped if its user is gone. Delayed messages are judged like those wills.
 */
export class WillRights {
  /** The number of wills that wait for the authorizer. */
  pendingCount = 0;
  /** Returns the hooks of this node's listener with a name. */
  hooksOf: (listener: string) => Hooks | undefined;
  /** Returns an issuer if the plugin may forget a client that has disconnected. */
  permitIssuer: () => PermitIssuer | undefined = () => undefined;
  private readonly io: Io;
  private readonly hooks: ThreadHooks;
  private readonly tenants: ShardTenants;
  private readonly records: LoginRecords;

  constructor(io: Io, hooks: ThreadHooks, tenants: ShardTenants, records: LoginRecords, initial: Hooks) {
    this.io = io;
    this.hooks = hooks;
    this.tenants = tenants;
    this.records = records;
    this.hooksOf = () => initial;
  }

  /** Describes the client of a will or a delayed message, so that its rights can be checked later. */
  originOf(
    { socket, access, policy }: Connection,
    identity: Identity,
    { topic, qos, retain }: DueWill,
  ): WillOrigin {
    const { tenant, clientId, user } = identity;
    const due = { topic: finalTopicOf(this.tenants, tenant, topic), qos, retain };
    // No rules apply to an internal session, even if a listener has the same name as its `access`.
    const listener = policy.rules.hasLogin ? access.name : '';
    const permit = policy.rules.hasLogin ? this.permitIssuer()?.(identity, due) : undefined;
    const login = saveLogin(identity, due, permit);
    return { clientId, user, address: socket.remoteAddress, listener, login };
  }

  /** Returns whether `originOf` gives the same result for all messages of a client. */
  hasOneOrigin({ grant }: Identity): boolean {
    return grant?.rules === undefined && this.permitIssuer() === undefined;
  }

  /** Judges the will of a connection that has just ended. The decision is null if a server has not answered. */
  judge(session: EndedSession, will: DueWill, proceed: (decision: Decision) => void): void {
    const { identity, connection } = session;
    const { tenant, clientId, user } = identity;
    const isAllowed =
      !this.isReserved(tenant, will) &&
      this.admits(tenant, { clientId, user, address: connection.socket.remoteAddress }) &&
      this.mayPublish(connection.access, identity, will);
    this.whenJudged(isAllowed, decision => {
      if (decision !== null) return proceed(decision);
      // The response at CONNECT holds through an outage of the server, unless the rights have changed since.
      if (session.rightsChanges === 0) return proceed(true);
      proceed(null);
    });
  }

  /**
   * Returns whether the will of a connection that has just ended may wait in its session. Its permit dates from CONNECT,
   * and this is the last moment at which the plugin is sure to know of a revocation.
   */
  mayWait({ identity, connection }: EndedSession, { topic, qos, retain }: DueWill): boolean {
    if (this.permitIssuer() === undefined) return true;
    const finalTopic = finalTopicOf(this.tenants, identity.tenant, topic);
    return connection.access.authorizer.mayPublish(identity, finalTopic, qos, retain);
  }

  /** Judges a will that has waited in a session or on another node. The decision is null if it cannot be made now. */
  judgeStored(
    tenant: string,
    origin: WillOrigin | undefined,
    will: DueWill,
    proceed: (decision: Decision) => void,
  ): void {
    const passGate = () => {
      this.io.turns.beginTurn();
      this.judgeStored(tenant, origin, will, proceed);
      this.io.turns.endTurn();
    };
    // A stale copy of the records is used as it is, because the wills of clean sessions need no majority.
    if (this.records.gate?.decide({ passGate }, origin?.listener ?? '') === 'wait') return;
    if (this.isReserved(tenant, will) || !this.admits(tenant, origin)) return proceed(false);
    if (origin === undefined) return proceed(true);
    const hooks = this.hooksOf(origin.listener);
    const identity = restoreLogin({ tenant, user: origin.user, clientId: origin.clientId }, origin.login);
    if (hooks === undefined || identity === undefined) return proceed(true);
    const isKnown = hooks.authenticator.isKnown?.(identity) !== false;
    this.whenJudged(isKnown && this.mayPublish(hooks, identity, will), proceed);
  }

  countDropped(tenant: string, clientId: string | undefined, topic: Buffer, what = 'will'): void {
    this.io.drops.count('not_authorized');
    this.hooks.monitor?.willDenied({ tenant, clientId }, topic, what);
  }

  /** A topic may have become reserved since the will was accepted. */
  private isReserved(tenant: string, { topic }: DueWill): boolean {
    return this.tenants.reserves(tenant, finalTopicOf(this.tenants, tenant, topic));
  }

  private admits(tenant: string, client: Omit<WillOrigin, 'listener' | 'login'> | undefined): boolean {
    const { tenants, records } = this;
    if (!tenants.isActive(tenant)) return false;
    if (client === undefined) return true;
    // A tenant's own bans do not apply to the operator's bridges.
    const isLocalBridge = client.clientId.startsWith(BRIDGE_ID_PREFIX);
    return !records.bans.reasonAgainst(
      { ...client, tenant: isLocalBridge ? undefined : tenant },
      this.io.turns.dateMs(),
    );
  }

  private mayPublish(
    access: Pick<Access, 'authorizer'>,
    identity: Identity,
    { topic: name, qos, retain }: DueWill,
  ): Decision | Promise<Decision> {
    const topic = finalTopicOf(this.tenants, identity.tenant, name);
    if (!access.authorizer.mayPublish(identity, topic, qos, retain)) return false;
    return decide({ access, io: this.io }, identity, 'publish', topic, qos, retain);
  }

  private whenJudged(response: Decision | Promise<Decision>, proceed: (decision: Decision) => void): void {
    this.pendingCount++;
    whenDecided(this.io.turns, response, decision => {
      this.pendingCount--;
      proceed(decision);
    });
  }
}

/** The parts that publish the wills and the delayed messages which a store hands to this thread. */
export interface DueParts {
  readonly router: Router;
  readonly dispatcher: Dispatcher;
  readonly cluster: Cluster | null;
  readonly flusher: Flusher;
  readonly hooks: ThreadHooks;
  readonly tenants: ShardTenants;
  readonly willRights: WillRights;
}
