import type { Access } from '../../auth/auth.js';
import type { PermitIssuer } from '../../auth/permits.js';
import { type DueWill, restoreLogin, saveLogin } from '../../auth/saved-login.js';
import { BRIDGE_ID_PREFIX } from '../../contract/bridges.js';
import type { WillOrigin } from '../../contract/will.js';
import type { Identity } from '../../plugin/plugin.js';
import type { Connection } from '../connection/connection.js';
import type { Session } from '../session/session.js';
import type { Shard } from '../shard.js';
import { finalTopicOf } from '../tenants/delayed-publish.js';
import { type Decision, decide, whenDecided } from './async-acl.js';

type Hooks = Pick<Access, 'authenticator' | 'authorizer'>;

export function originOf(
  { socket, access, shard }: Connection,
  identity: Identity,
  { topic, qos, retain }: DueWill,
): WillOrigin {
  const { tenant, clientId, user } = identity;
  const due = { topic: finalTopicOf(shard, tenant, topic), qos, retain };
  // No rules apply to a bridge, not even those of a listener that has the name of its access.
  const listener = socket.bridge === undefined ? access.name : '';
  const permit = socket.bridge === undefined ? shard.willRights.permitIssuer()?.(identity, due) : undefined;
  const login = saveLogin(identity, due, permit);
  return { clientId, user, address: socket.remoteAddress, listener, login };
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
  private readonly shard: Shard;

  constructor(shard: Shard, hooks: Hooks) {
    this.shard = shard;
    this.hooksOf = () => hooks;
  }

  /** Judges the will of a connection that has just ended. The decision is null if a server has not answered. */
  judge(session: Session, will: DueWill, proceed: (decision: Decision) => void): void {
    const { identity, connection } = session;
    const { tenant, clientId, user } = identity;
    const isAllowed =
      this.admits(tenant, { clientId, user, address: connection.socket.remoteAddress }) &&
      this.mayPublish(connection.access, identity, will);
    this.whenJudged(isAllowed, decision =>
      // The answer at CONNECT holds through an outage of the server, unless the rights have changed since.
      proceed(decision ?? (session.rightsChanges === 0 || null)),
    );
  }

  /**
   * Returns whether the will of a connection that has just ended may wait in its session. Its permit dates from CONNECT,
   * and this is the last moment at which the plugin is sure to know of a revocation.
   */
  mayWait({ identity, connection }: Session, { topic, qos, retain }: DueWill): boolean {
    if (this.permitIssuer() === undefined) return true;
    const finalTopic = finalTopicOf(this.shard, identity.tenant, topic);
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
      this.shard.beginTurn();
      this.judgeStored(tenant, origin, will, proceed);
      this.shard.endTurn();
    };
    // A stale copy of the records is used as it is, because the wills of clean sessions need no majority.
    if (this.shard.recordsGate?.decide({ passGate }, origin?.listener ?? '') === 'wait') return;
    if (!this.admits(tenant, origin)) return proceed(false);
    if (origin === undefined) return proceed(true);
    const hooks = this.hooksOf(origin.listener);
    const identity = restoreLogin({ tenant, user: origin.user, clientId: origin.clientId }, origin.login);
    if (hooks === undefined || identity === undefined) return proceed(true);
    const isKnown = hooks.authenticator.isKnown?.(identity) !== false;
    this.whenJudged(isKnown && this.mayPublish(hooks, identity, will), proceed);
  }

  countDropped(tenant: string, clientId: string | undefined, topic: Buffer, what = 'will'): void {
    this.shard.drops.count('not_authorized');
    this.shard.monitor?.willDenied({ tenant, clientId }, topic, what);
  }

  private admits(tenant: string, client: Omit<WillOrigin, 'listener' | 'login'> | undefined): boolean {
    const { tenants, bans } = this.shard;
    if (!tenants.isActive(tenant)) return false;
    if (client === undefined) return true;
    // A tenant's own bans do not apply to the operator's bridges.
    const isLocalBridge = client.clientId.startsWith(BRIDGE_ID_PREFIX);
    return !bans.isBanned({ ...client, tenant: isLocalBridge ? undefined : tenant }, this.shard.wallMs());
  }

  private mayPublish(
    access: Pick<Access, 'authorizer'>,
    identity: Identity,
    { topic: name, qos, retain }: DueWill,
  ): Decision | Promise<Decision> {
    const topic = finalTopicOf(this.shard, identity.tenant, name);
    if (!access.authorizer.mayPublish(identity, topic, qos, retain)) return false;
    return decide({ access, shard: this.shard }, identity, 'publish', topic, qos, retain);
  }

  private whenJudged(response: Decision | Promise<Decision>, proceed: (decision: Decision) => void): void {
    this.pendingCount++;
    whenDecided(this.shard, response, decision => {
      this.pendingCount--;
      proceed(decision);
    });
  }
}
