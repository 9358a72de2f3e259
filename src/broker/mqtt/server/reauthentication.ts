import { type AuthDecision, EXCHANGE_STEPS_MAX } from '../../../common/plugin/plugin.js';
import type { Access } from '../../auth/auth.js';
import { type AuthPacket, REASON } from '../../codec/codec.js';
import type { Session } from '../session/session.js';
import { reidentify } from '../subscriptions/recheck.js';

interface Attempt {
  /** The listener's hooks when the re-authentication began. */
  readonly hooks: Access;
  readonly steps: number;
}

/** An AUTH exchange in progress on an open connection. */
interface Exchange extends Attempt {
  readonly exchange: object;
}

const exchanges = new WeakMap<Session, Exchange>();

/**
 * Handles AUTH on an open connection, which is re-authentication (MQTT 5, 4.12.1). Messages keep flowing meanwhile. The
 * result must be the connection's present identity, because the session, subscriptions and permissions belong to it.
 */
export function reauthenticate(session: Session, packet: AuthPacket): void {
  const { connection, authMethod } = session;
  if (authMethod === null || packet.authenticationMethod !== authMethod)
    return connection.fail(
      REASON.protocolError,
      'MQTT-4.12.1-1',
      'AUTH names a different method than CONNECT did',
    );
  const data = packet.authenticationData ?? undefined;
  const { socket } = connection;
  if (packet.reasonCode === REASON.reAuthenticate) {
    exchanges.delete(session);
    const request = {
      clientId: session.clientId,
      userName: session.identity.user,
      password: undefined,
      protocolVersion: 5,
      transport: socket.transport,
      listener: connection.access.name,
      remoteAddress: socket.remoteAddress,
      remotePort: socket.remotePort,
      certificate: socket.certificate,
      userProperties: packet.userProperties,
      authMethod,
      authData: data,
      established: session.identity,
    };
    const { hooks } = connection.access.versions;
    return decide(session, () => hooks.authenticator.authenticate(request), { hooks, steps: 0 });
  }
  const pending = exchanges.get(session);
  if (pending === undefined)
    return connection.fail(REASON.protocolError, 'MQTT-4.12.0-3', 'AUTH does not continue an exchange');
  exchanges.delete(session);
  decide(session, () => pending.hooks.authenticator.continue(pending.exchange, data), pending);
}

function decide(
  session: Session,
  callHook: () => AuthDecision | Promise<AuthDecision>,
  attempt: Attempt,
): void {
  const { connection, turns, io } = session;
  const failed = (error: unknown) => {
    io.log.error({ err: error }, 'the authenticator failed');
    connection.fail(REASON.implementationSpecificError, '4.12.1', 'authentication is not possible now');
  };
  connection.controlBegan();
  // The hook always runs inside a promise, so that a throw and a rejection take the same path.
  Promise.resolve()
    .then(callHook)
    .then(decision => onDecision(session, decision, attempt))
    .catch(failed)
    .finally(() => {
      connection.controlEnded();
      turns.endTurn();
    });
}

function onDecision(session: Session, decision: AuthDecision, { hooks, steps }: Attempt): void {
  if (session.ended) return;
  const { connection, identity } = session;
  const authenticationMethod = session.authMethod!;
  if (decision.kind === 'refuse') {
    const { reasonCode, reason, detail } = decision;
    if (detail !== undefined)
      session.io.clientLog.rejected(connection, { reasonCode }, `re-authentication is refused (${detail})`);
    return connection.fail(disconnectReason(reasonCode), 'MQTT-4.12.1-2', reason);
  }
  if (decision.kind === 'continue') {
    if (steps >= EXCHANGE_STEPS_MAX)
      return connection.fail(REASON.notAuthorized, '4.12', 'authentication takes too many steps');
    exchanges.set(session, { exchange: decision.exchange, hooks, steps: steps + 1 });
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
  if (hooks !== connection.access.versions.hooks)
    return connection.fail(
      REASON.serverBusy,
      '4.12.1',
      'the configuration was reloaded during the authentication',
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
