import { DISCONNECTS, ENDED_BY } from '../../../common/base/metrics.js';
import { type DisconnectPacket, REASON, SESSION_EXPIRY_NEVER } from '../../codec/codec.js';
import type { Session } from '../session/session.js';
import { detach } from '../subscriptions/attach.js';

/** Handles a client's DISCONNECT. The will is discarded unless the reason code asks for it to be published. */
export function onDisconnect(session: Session, packet: DisconnectPacket): void {
  const { connection, io } = session;
  const { sessionExpirySeconds: expiry } = packet;
  const { sessionExpirySecondsMax } = connection.policy.limits;
  if (expiry > 0 && session.expirySeconds === 0 && sessionExpirySecondsMax > 0)
    return connection.fail(
      REASON.protocolError,
      'MQTT-3.1.2-23',
      'DISCONNECT cannot set a session expiry if CONNECT set none',
    );
  session.outputOrder?.release();
  if (session.ended) return;
  if (expiry >= 0) session.expirySeconds = clampExpiry(expiry, sessionExpirySecondsMax);
  io.counters.values[DISCONNECTS + ENDED_BY.CLIENT]! += 1;
  connection.sentDisconnect = true;
  connection.ending = { by: 'client', reasonCode: packet.reasonCode, reason: 'the client sent DISCONNECT' };
  // Only a normal disconnection discards the will [MQTT-3.14.4-3].
  if (packet.reasonCode !== REASON.success) return connection.close('keep-will');
  // A client that sees the socket close may rely on the will being gone, so a stored will is deleted first.
  connection.close('drop-will', session.will !== null && session.queue.isStored);
}

/**
 * Takes a client that has left out of its shared groups and queues, while its session still handles its last packets. A
 * stored session keeps its subscriptions in the inbox.
 */
export function leaveGroups(session: Session): void {
  const { sessions, subscriptions, queue } = session;
  sessions.queueMembers?.onEnded(session);
  for (const { filter } of subscriptions.where(({ group }) => group !== null)) detach(session, filter);
  queue.returnInFlight();
}

/** Caps a session expiry at the configured maximum. "Never" is allowed only if the maximum is "never" too. */
export function clampExpiry(seconds: number, secondsMax: number): number {
  return Math.min(seconds, secondsMax, SESSION_EXPIRY_NEVER);
}
