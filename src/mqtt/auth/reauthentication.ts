import { type AuthDecision, EXCHANGE_STEPS_MAX } from '../../plugin/plugin.js';
import { type AuthPacket, REASON } from '../codec/packet.js';
import type { Session } from '../session/session.js';
import { reidentify } from './recheck.js';

/** An AUTH exchange in progress on an open connection. */
interface Exchange {
  readonly exchange: object;
  readonly steps: number;
}

const exchanges = new WeakMap<Session, Exchange>();

/**
 * Handles AUTH on an open connection, which is re-authentication (MQTT 5, 4.12.1). Messages keep flowing meanwhile. The
 * result must be the connection's present identity, because the session, subscriptions and permissions belong to it.
 */
export function reauthenticate(session: Session, packet: AuthPacket): void {
  const { connection, shard, authMethod } = session;
  if (authMethod === null || packet.authenticationMethod !== authMethod)
    return connection.fail(
      REASON.protocolError,
      'MQTT-4.12.1-1',
      'AUTH names a different method than CONNECT did',
    );
  const data = packet.authenticationData ?? undefined;
  const { remote } = connection;
  if (packet.reasonCode === REASON.reAuthenticate) {
    exchanges.delete(session);
    const request = {
      clientId: session.clientId,
      userName: session.identity.user,
      password: undefined,
      protocolVersion: 5,
      transport: remote.transport,
      remoteAddress: remote.remoteAddress,
      remotePort: remote.remotePort,
      certificate: remote.certificate,
      userProperties: packet.userProperties,
      authMethod,
      authData: data,
      established: session.identity,
    };
    return decide(session, () => shard.authenticator.authenticate(request), 0);
  }
  const pending = exchanges.get(session);
  if (pending === undefined)
    return connection.fail(REASON.protocolError, 'MQTT-4.12.0-3', 'AUTH does not continue an exchange');
  exchanges.delete(session);
  decide(session, () => shard.authenticator.continue(pending.exchange, data), pending.steps);
}

function decide(session: Session, ask: () => AuthDecision | Promise<AuthDecision>, steps: number): void {
  const { connection, shard } = session;
  const failed = (error: unknown) => {
    shard.log.error({ err: error }, 'the authenticator failed');
    connection.fail(REASON.implementationSpecificError, '4.12.1', 'authentication is not possible now');
  };
  connection.controlBegan();
  // The hook always runs inside a promise, so that a throw and a rejection take the same path.
  Promise.resolve()
    .then(ask)
    .then(decision => onDecision(session, decision, steps))
    .catch(failed)
    .finally(() => {
      connection.controlEnded();
      shard.endTurn();
    });
}

function onDecision(session: Session, decision: AuthDecision, steps: number): void {
  if (session.ended) return;
  const { connection, identity } = session;
  const authenticationMethod = session.authMethod!;
  if (decision.kind === 'refuse') {
    const { reasonCode, reason, detail } = decision;
    if (detail !== undefined)
      session.shard.clientLog.rejected(
        connection,
        { reasonCode },
        `re-authentication is refused (${detail})`,
      );
    return connection.fail(disconnectReason(reasonCode), 'MQTT-4.12.1-2', reason);
  }
  if (decision.kind === 'continue') {
    if (steps >= EXCHANGE_STEPS_MAX)
      return connection.fail(REASON.notAuthorized, '4.12', 'authentication takes too many steps');
    exchanges.set(session, { exchange: decision.exchange, steps: steps + 1 });
    const reasonCode = REASON.continueAuthentication;
    const authenticationData = Buffer.from(decision.data);
    return connection.sendAuth({ reasonCode, authenticationMethod, authenticationData });
  }
  if (decision.tenant !== identity.tenant || decision.user !== identity.user)
    return connection.fail(
      REASON.notAuthorized,
      '4.12.1',
      're-authentication must keep the tenant and user of CONNECT',
    );
  const { attributes = {}, grant } = decision;
  reidentify(session, { ...identity, attributes, ...(grant && { grant }) });
  const authenticationData = decision.data === undefined ? undefined : Buffer.from(decision.data);
  connection.sendAuth({ reasonCode: REASON.success, authenticationMethod, authenticationData });
}

/** Replaces the reason codes that are valid only in CONNACK by "not authorized" (MQTT 5, table 2-6). */
function disconnectReason(reasonCode: number): number {
  const isForBoth = reasonCode === REASON.badAuthenticationMethod || reasonCode === REASON.serverBusy;
  return isForBoth || reasonCode === REASON.implementationSpecificError ? reasonCode : REASON.notAuthorized;
}
