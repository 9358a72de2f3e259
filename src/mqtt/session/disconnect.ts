import { DISCONNECTS, SESSIONS, WILLS } from '../../base/metrics.js';
import { OP, STATUS } from '../../contract/contract.js';
import { WILL, writeDetach } from '../../contract/inbox.js';
import { type Ownership, writeOwnership } from '../../contract/session-dict.js';
import { type DisconnectPacket, REASON, SESSION_EXPIRY_NEVER } from '../codec/packet.js';
import { callback } from '../peers/caller.js';
import type { Shard } from '../shard.js';
import { takeRedeliveries } from './publish-out.js';
import type { Session } from './session.js';
import { detach } from './subscribe.js';
import { willOf } from './will.js';

/** What becomes of the will when a connection ends. */
export type WillPolicy =
  | 'keep-will'
  | 'drop-will'
  /** The server stops: who does not come back after it has died. */
  | 'put-off-will';

/** DISCONNECT from the client: the end in good order, unless it wants its will published. */
export function onDisconnect(session: Session, packet: DisconnectPacket): void {
  const { connection, shard } = session;
  const { sessionExpirySeconds: expiry } = packet;
  if (expiry > 0 && session.expirySeconds === 0 && shard.limits.sessionExpirySecondsMax > 0)
    return connection.fail(
      REASON.protocolError,
      'MQTT-3.1.2-23',
      'a session that does not persist cannot be kept',
    );
  if (expiry >= 0) session.expirySeconds = clampExpiry(expiry, shard.limits.sessionExpirySecondsMax);
  shard.counters.values[DISCONNECTS]! += 1;
  connection.hasLeft = true;
  // Only the normal disconnection takes the will away [MQTT-3.14.4-3].
  if (packet.reasonCode !== REASON.success) return connection.close('keep-will');
  // Whoever sees the end of the connection relies on that, so a will that is stored is to be gone from there.
  connection.close('drop-will', session.will !== null && session.inboxConsumer !== null);
}

/** The session expiry that the settings allow; "never" is allowed only where the limit says so too. */
export function clampExpiry(seconds: number, secondsMax: number): number {
  return Math.min(seconds, secondsMax, SESSION_EXPIRY_NEVER);
}

/** Removes the session of a closed connection from its shard, and releases the client id when that is complete. */
export function endSession(session: Session, farewell: WillPolicy): void {
  const { shard, inboxConsumer, tenant, clientId, connection } = session;
  if (inboxConsumer !== null) shard.inboxConsumers.remove(inboxConsumer);
  if (session.opened) shard.counters.values[SESSIONS + (inboxConsumer === null ? 0 : 1)]! -= 1;
  shard.closingSessions.begin(connection.id);
  depart(session, farewell, () =>
    releaseClientId(shard, { tenant: tenant.name, clientId, connection: connection.id }),
  );
}

/** Releases a client id in the session directory. Nothing of the connection's session may be left on the shard. */
export function releaseClientId(shard: Shard, ownership: Ownership): void {
  writeOwnership(shard.caller.begin(OP.DICT_RELEASE, null), ownership);
  shard.caller.send(shard.links.main);
  shard.closingSessions.end(ownership.connection);
}

/**
 * The connection is gone: the session leaves this shard. Its will is published or left with the inbox, what shared
 * groups gave it goes to other members. `done` is called when the inbox has been told and all have the will who must:
 * what a successor publishes comes after it.
 */
function depart(session: Session, farewell: Farewell, done: () => void): void {
  const { shard, tenant, inboxConsumer, clientId } = session;
  session.ended = true;
  if (tenant.sessions.get(clientId) === session) tenant.sessions.delete(clientId);
  for (const filter of session.subscriptions.filters()) detach(session, filter);
  for (const { publication, group } of takeRedeliveries(session))
    shard.broker.reroute(tenant, publication, group);
  const { will } = session;
  const persists = inboxConsumer !== null && session.expirySeconds > 0;
  const isPutOff = farewell === 'put-off-will';
  const isDelayed = will !== null && (will.delaySeconds > 0 || isPutOff) && persists;
  // Nothing can wait for a client that keeps no session; what its will says for good is said now.
  const isDue = farewell === 'keep-will' || (isPutOff && will?.retain === true);
  inboxConsumer?.flushFinished();
  if (will === null || !isDue || isDelayed) {
    const keep = isPutOff ? WILL.DEFER : WILL.KEEP;
    const fate = isDelayed && farewell !== 'drop-will' ? keep : WILL.DISCARD;
    return session.whenPublished(() => leave(session, fate, done));
  }
  shard.counters.values[WILLS]! += 1;
  const publication = willOf(will, shard.wallMs());
  // The inbox keeps its copy until all have it: this node may die, or find no majority.
  session.publishWill(publication, () =>
    leave(session, publication.failure === STATUS.NO_QUORUM ? WILL.KEEP : WILL.DISCARD, done),
  );
}

function leave({ shard, inboxConsumer, expirySeconds }: Session, will: number, done: () => void): void {
  if (inboxConsumer === null) return done();
  const { attachment, sentSeq, store } = inboxConsumer;
  const writer = shard.caller.begin(OP.INBOX_DETACH, callback(done, done));
  writeDetach(writer, { attachment, expirySeconds, sentSeq, nowMs: shard.wallMs(), will });
  shard.caller.send(store);
}
