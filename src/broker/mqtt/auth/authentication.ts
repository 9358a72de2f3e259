/** Authentication before CONNACK, including the AUTH exchange of MQTT 5 (4.12). reauthentication.ts handles later AUTH packets. */

import { AUTH_RESULT, AUTH_RESULTS } from '../../../common/base/metrics.js';
import { type AuthDecision, EXCHANGE_STEPS_MAX } from '../../../common/plugin/plugin.js';
import { type QueuedRequest, WAITER, type Waiter } from '../../auth/semaphore.js';
import { type AuthPacket, type ConnectPacket, REASON } from '../../codec/codec.js';
import type { Connection } from '../connection/connection.js';
import type { AuthVersions } from '../connection/listener-access.js';

export type Accepted = Extract<AuthDecision, { kind: 'accept' }>;

/** The part of a CONNECT handshake that authentication reads and updates. */
export interface AuthHandshake {
  readonly connection: Connection;
  /** True once the handshake has ended, so that a late decision must be ignored. */
  readonly isOver: boolean;
  /** The authentication method that CONNECT named, or null. */
  readonly authMethod: string | null;
  /** The listener's hooks when the handshake began. */
  readonly authVersions: AuthVersions;
  /** The authenticator's state while the client's next AUTH is awaited, otherwise null. */
  exchange: object | null;
  /** The number of AUTH challenges so far. */
  exchangeSteps: number;
  /** The client's place in the queue for a password check. */
  readonly waiter: Waiter;
  onAuthenticated(accepted: Accepted): void;
  refuse(reasonCode: number, reason: string, clause?: string, detail?: string): void;
}

/** Passes a CONNECT to the authenticator. The handshake is then accepted or refused, or the client is sent AUTH. */
export function authenticate(handshake: AuthHandshake, packet: ConnectPacket): void {
  callAuthenticator(handshake, () =>
    handshake.authVersions.hooks.authenticator.authenticate(requestOf(handshake, packet)),
  );
}

/** Passes the client's response to an AUTH challenge to the authenticator. */
export function continueAuthentication(handshake: AuthHandshake, packet: AuthPacket): void {
  const { connection, exchange, authMethod } = handshake;
  if (
    exchange === null ||
    packet.reasonCode !== REASON.continueAuthentication ||
    packet.authenticationMethod !== authMethod
  )
    return handshake.refuse(
      REASON.protocolError,
      'AUTH does not continue an exchange [MQTT-4.12.0-3], [MQTT-4.12.0-5]',
    );
  handshake.exchange = null;
  connection.pauseForConnect();
  const { authenticator } = handshake.authVersions.hooks;
  callAuthenticator(handshake, () =>
    authenticator.continue(exchange, packet.authenticationData ?? undefined),
  );
}

function requestOf({ connection, waiter }: AuthHandshake, packet: ConnectPacket): QueuedRequest {
  const { socket, access } = connection;
  return {
    clientId: packet.clientId,
    userName: packet.userName ?? undefined,
    password: packet.password ?? undefined,
    protocolVersion: packet.version,
    transport: socket.transport,
    listener: access.name,
    remoteAddress: socket.remoteAddress,
    remotePort: socket.remotePort,
    certificate: socket.certificate,
    userProperties: packet.userProperties,
    authMethod: packet.authenticationMethod ?? undefined,
    authData: packet.authenticationData ?? undefined,
    established: undefined,
    [WAITER]: waiter,
  };
}

function callAuthenticator(handshake: AuthHandshake, hook: () => AuthDecision | Promise<AuthDecision>): void {
  const { turns } = handshake.connection;
  try {
    const decision = hook();
    if (!(decision instanceof Promise)) return onDecision(handshake, decision);
    decision.then(
      response => {
        turns.input.handle(decision, () => onDecision(handshake, response));
        turns.endTurn();
      },
      error => {
        onPluginFailure(handshake, error);
        turns.endTurn();
      },
    );
  } catch (error) {
    onPluginFailure(handshake, error);
  }
}

function onPluginFailure(handshake: AuthHandshake, error: unknown): void {
  const { io } = handshake.connection;
  io.counters.values[AUTH_RESULTS + AUTH_RESULT.FAILED]! += 1;
  io.log.error({ err: error }, 'the authenticator failed');
  handshake.refuse(REASON.implementationSpecificError, 'authentication is not possible now');
}

function onDecision(handshake: AuthHandshake, decision: AuthDecision): void {
  if (handshake.isOver) return;
  const { connection } = handshake;
  const { counters } = connection.io;
  if (decision.kind === 'refuse') {
    const result = decision.reasonCode === REASON.serverBusy ? AUTH_RESULT.BUSY : AUTH_RESULT.REFUSED;
    counters.values[AUTH_RESULTS + result]! += 1;
    return handshake.refuse(decision.reasonCode, decision.reason, undefined, decision.detail);
  }
  if (decision.kind === 'continue') {
    if (++handshake.exchangeSteps > EXCHANGE_STEPS_MAX)
      return handshake.refuse(REASON.notAuthorized, 'authentication takes too many steps');
    handshake.exchange = decision.exchange;
    connection.sendAuth({
      reasonCode: REASON.continueAuthentication,
      authenticationMethod: handshake.authMethod!,
      authenticationData: Buffer.from(decision.data),
    });
    return connection.resumeAfterConnect();
  }
  counters.values[AUTH_RESULTS + AUTH_RESULT.ACCEPTED]! += 1;
  handshake.onAuthenticated(decision);
}
