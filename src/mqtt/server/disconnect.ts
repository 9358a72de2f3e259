import { assert } from '../../base/assert.js';
import { DISCONNECTS, OWN_SESSIONS, SESSIONS, WILLS } from '../../base/metrics.js';
import { WaitGroup } from '../../base/wait-group.js';
import { type DisconnectPacket, REASON, SESSION_EXPIRY_NEVER } from '../../codec/codec.js';
import { OP, STATUS } from '../../contract/contract.js';
import { WILL, writeDetach } from '../../contract/inbox.js';
import type { Ownership } from '../../contract/session-dict.js';
import { originOf } from '../auth/will-rights.js';
import { takeRedeliveries } from '../delivery/memory-queue.js';
import { takeShared } from '../delivery/send-queue.js';
import { callback } from '../peers/caller.js';
import type { Session } from '../session/session.js';
import { willToPublication } from '../session/will.js';
import type { Shard } from '../shard.js';
import { detach } from '../subscriptions/subscribe.js';
import { wrapIfDelayed } from '../tenants/delayed-publish.js';

/** Decides what happens to the will when a connection ends. */
export type WillPolicy =
  | 'keep-will'
  | 'drop-will'
  /**
   * The server ends the connection through no fault of the client. A stored will is published only if the client does
   * not return.
   */
  | 'defer-will'
  /**
   * The same holds for the will of a clean session, which another node of the cluster keeps meanwhile. A client with an
   * assigned id returns under another one, so its will is dropped.
   */
  | 'defer-any-will';

/** Handles a client's DISCONNECT. The will is discarded unless the reason code asks for it to be published. */
export function onDisconnect(session: Session, packet: DisconnectPacket): void {
  const { connection, shard } = session;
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
  shard.counters.values[DISCONNECTS]! += 1;
  connection.sentDisconnect = true;
  shard.disconnects.ended(connection, 'client', packet.reasonCode, 'the client sent DISCONNECT');
  // Only a normal disconnection discards the will [MQTT-3.14.4-3].
  if (packet.reasonCode !== REASON.success) return connection.close('keep-will');
  // A client that sees the socket close may rely on the will being gone, so a stored will is deleted first.
  connection.close('drop-will', session.will !== null && session.inboxConsumer !== null);
}

/**
 * Takes a client that has left out of its shared groups and queues, while its session still handles its last packets. A
 * stored session keeps its subscriptions in the inbox.
 */
export function leaveGroups(session: Session): void {
  const { shard, subscriptions, sharedInFlight, inflightOut } = session;
  shard.queueMembers?.onEnded(session);
  for (const { filter } of subscriptions.where(({ group }) => group !== null)) detach(session, filter);
  if (sharedInFlight === null) return;
  session.sharedInFlight = null;
  for (const packetId of sharedInFlight.movableIds()) inflightOut.release(packetId);
  shard.groupMoves.move(session, takeShared(sharedInFlight, null));
}

/** Caps a session expiry at the configured maximum. "Never" is allowed only if the maximum is "never" too. */
export function clampExpiry(seconds: number, secondsMax: number): number {
  return Math.min(seconds, secondsMax, SESSION_EXPIRY_NEVER);
}

/** Removes the session of a closed connection from its shard, and releases the client id when that is complete. */
export function endSession(session: Session, willPolicy: WillPolicy): void {
  const { shard, inboxConsumer, tenant, clientId, connection } = session;
  if (inboxConsumer !== null) shard.inboxConsumers.remove(inboxConsumer);
  if (session.opened) shard.counters.values[SESSIONS + (inboxConsumer === null ? 0 : 1)]! -= 1;
  if (session.opened && session.connection.socket.bridge !== undefined)
    shard.counters.values[OWN_SESSIONS]! -= 1;
  let isReleased = false;
  const defersWill =
    willPolicy === 'defer-any-will' &&
    session.will?.retain === false &&
    session.stamp !== null &&
    !session.hasAssignedId;
  const all = new WaitGroup(() => {
    isReleased = true;
    releaseClientId(shard, { tenant: tenant.name, clientId, connection: connection.id, defersWill });
  });
  removeSession(session);
  const [detached, delivered] = [all.add(), all.add()];
  decideWill(session, willPolicy, fate => {
    if (fate === 'publish') publishWill(session, detached);
    else session.whenPublished(() => detachInbox(session, fate, detached));
    session.whenDelivered(delivered);
  });
  all.close();
  if (!isReleased) shard.closingSessions.begin(connection.id);
}

/** Releases a client id. Nothing of the connection's session may be left on the shard. */
export function releaseClientId(shard: Shard, ownership: Ownership): void {
  shard.clientIds.release(ownership);
  shard.closingSessions.end(ownership.connection);
}

/**
 * Removes a session's subscriptions. A transient session's unacknowledged messages go to the other members of their shared
 * groups, or are counted as dropped.
 */
function removeSession(session: Session): void {
  const { shard, inboxConsumer } = session;
  assert(!session.ended, 'a session ends once');
  session.ended = true;
  shard.sessions.remove(session);
  session.published?.clear();
  shard.queueMembers?.onEnded(session);
  for (const filter of session.subscriptions.filters()) detach(session, filter);
  const unconfirmed = session.queuedCount + session.inflightOut.countUnconfirmed();
  const redeliveries = takeRedeliveries(session);
  assert(redeliveries.length <= unconfirmed, 'only an unconfirmed message moves to another member');
  shard.drops.count('session_gone', unconfirmed - redeliveries.length);
  shard.groupMoves.move(session, redeliveries);
  shard.dispatcher.gates.onEnded(session);
  session.outputOrder?.release();
  assert(session.subscriptions.size === 0, 'an ended session has no subscriptions');
  assert(session.queuedCount === 0, 'an ended session holds none of the queue budget');
  inboxConsumer?.flushFinished();
  if (session.pendingCount > 0 && !session.supportsReasonCodes) inboxConsumer?.reportEnd();
}

/** Decides whether the will is published now. Any other fate is one of `WILL`, for the inbox's copy. */
function decideWill(
  session: Session,
  willPolicy: WillPolicy,
  proceed: (fate: number | 'publish') => void,
): void {
  const { shard, will, inboxConsumer, tenant, clientId } = session;
  if (will === null || willPolicy === 'drop-will') return proceed(WILL.DISCARD);
  const persists = inboxConsumer !== null && session.expirySeconds > 0;
  const isPutOff = willPolicy !== 'keep-will';
  if (persists && (will.delaySeconds > 0 || isPutOff) && shard.willRights.mayWait(session, will))
    return proceed(isPutOff ? WILL.DEFER : WILL.KEEP);
  // Without a stored session a will is put off only in memory, so a retained will, whose effect lasts, is published now.
  if (isPutOff && !persists && !will.retain) return proceed(WILL.DISCARD);
  shard.willRights.judge(session, will, decision => {
    const { stamp } = session;
    if (decision && stamp === null) return proceed('publish');
    if (decision)
      return shard.cluster!.fence.checkWill(tenant.name, clientId, stamp!, isSuperseded =>
        proceed(isSuperseded ? WILL.DISCARD : 'publish'),
      );
    // The store repeats its request until the authorizer has answered.
    if (decision === null && persists) return proceed(WILL.KEEP);
    shard.willRights.countDropped(tenant.name, clientId, Buffer.from(will.topic));
    proceed(WILL.DISCARD);
  });
}

/** Calls `done` when the will has been published and the inbox is detached. */
function publishWill(session: Session, done: () => void): void {
  const { shard, tenant, will } = session;
  shard.counters.values[WILLS]! += 1;
  const publication = willToPublication(will!, shard.wallMs());
  shard.monitor?.published(tenant.name, session.clientId, publication, 'will');
  wrapIfDelayed(shard, tenant.name, publication, () => originOf(session.connection, session.identity, will!));
  if (publication.retain) publication.stamp = session.stamp;
  // The client's next connection needs no majority, so it waits for a fenced will only as for the other messages.
  if (publication.stamp !== null && session.inboxConsumer === null) {
    session.publishWill(publication, () => undefined);
    return done();
  }
  // The inbox keeps its copy until the will is delivered, because this node may die or find no quorum.
  session.publishWill(publication, () =>
    detachInbox(session, publication.status === STATUS.NO_QUORUM ? WILL.KEEP : WILL.DISCARD, done),
  );
}

function detachInbox({ shard, inboxConsumer, expirySeconds }: Session, will: number, done: () => void): void {
  if (inboxConsumer === null) return done();
  const { attachment, sentSeq, store } = inboxConsumer;
  const writer = shard.caller.begin(OP.INBOX_DETACH, callback(done, done));
  writeDetach(writer, { attachment, expirySeconds, sentSeq, nowMs: shard.wallMs(), will });
  shard.caller.send(store);
}
