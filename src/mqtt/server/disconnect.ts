import { assert } from '../../base/assert.js';
import { DISCONNECTS, ENDED_BY, WILLS } from '../../base/metrics.js';
import { WaitGroup } from '../../base/wait-group.js';
import { type DisconnectPacket, REASON, SESSION_EXPIRY_NEVER } from '../../codec/codec.js';
import { STATUS } from '../../contract/contract.js';
import { WILL } from '../../contract/inbox.js';
import type { WillPolicy } from '../connection/connection.js';
import type { DisconnectLog } from '../connection/disconnect-log.js';
import type { Session } from '../session/session.js';
import { willToPublication } from '../session/will.js';
import { detach } from '../subscriptions/attach.js';
import { wrapIfDelayed } from '../tenants/delayed-publish.js';

/** Handles a client's DISCONNECT. The will is discarded unless the reason code asks for it to be published. */
export function onDisconnect(session: Session, packet: DisconnectPacket, disconnects: DisconnectLog): void {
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
  disconnects.ended(connection, 'client', packet.reasonCode, 'the client sent DISCONNECT');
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

/** Removes the session of a closed connection from its shard, and releases the client id when that is complete. */
export function endSession(session: Session, willPolicy: WillPolicy): void {
  const { sessions, tenant, clientId, connection } = session;
  if (session.opened) sessions.count(session, -1);
  let isReleased = false;
  const defersWill =
    willPolicy === 'defer-any-will' &&
    session.will?.retain === false &&
    session.stamp !== null &&
    !session.hasAssignedId;
  const all = new WaitGroup(() => {
    isReleased = true;
    sessions.releaseClientId({ tenant: tenant.name, clientId, connection: connection.id, defersWill });
  });
  removeSession(session);
  const [detached, delivered] = [all.add(), all.add()];
  decideWill(session, willPolicy, fate => {
    if (fate === 'publish') publishWill(session, detached);
    else session.whenPublished(() => session.queue.detach(fate, session.expirySeconds, detached));
    session.whenDelivered(delivered);
  });
  all.close();
  if (!isReleased) sessions.closing.begin(connection.id);
}

/**
 * Removes a session's subscriptions. A transient session's unacknowledged messages go to the other members of their shared
 * groups, or are counted as dropped.
 */
function removeSession(session: Session): void {
  const { dispatcher, sessions, queue } = session;
  assert(!session.ended, 'a session ends once');
  session.ended = true;
  sessions.remove(session);
  session.published?.clear();
  sessions.queueMembers?.onEnded(session);
  for (const filter of session.subscriptions.filters()) detach(session, filter);
  queue.close();
  dispatcher.gates.onEnded(session);
  session.outputOrder?.release();
  assert(session.subscriptions.size === 0, 'an ended session has no subscriptions');
  assert(session.queue.queuedCount === 0, 'an ended session holds none of the queue budget');
  queue.reportEnd(session.pendingCount > 0 && !session.supportsReasonCodes);
}

/** Decides whether the will is published now. Any other fate is one of `WILL`, for the inbox's copy. */
function decideWill(
  session: Session,
  willPolicy: WillPolicy,
  proceed: (fate: number | 'publish') => void,
): void {
  const { sessions, will, queue, tenant, clientId } = session;
  if (will === null || willPolicy === 'drop-will') return proceed(WILL.DISCARD);
  const persists = queue.isStored && session.expirySeconds > 0;
  const isPutOff = willPolicy !== 'keep-will';
  if (persists && (will.delaySeconds > 0 || isPutOff) && sessions.willRights.mayWait(session, will))
    return proceed(isPutOff ? WILL.DEFER : WILL.KEEP);
  // Without a stored session a will is put off only in memory, so a retained will, whose effect lasts, is published now.
  if (isPutOff && !persists && !will.retain) return proceed(WILL.DISCARD);
  sessions.willRights.judge(session, will, decision => {
    const { stamp } = session;
    if (decision && stamp === null) return proceed('publish');
    if (decision)
      return sessions.cluster!.fence.checkWill(tenant.name, clientId, stamp!, isSuperseded =>
        proceed(isSuperseded ? WILL.DISCARD : 'publish'),
      );
    // The store repeats its request until the authorizer has answered.
    if (decision === null && persists) return proceed(WILL.KEEP);
    sessions.willRights.countDropped(tenant.name, clientId, Buffer.from(will.topic));
    proceed(WILL.DISCARD);
  });
}

/** Calls `done` when the will has been published and the inbox is detached. */
function publishWill(session: Session, done: () => void): void {
  const { turns, io, hooks, sessions, tenant, will } = session;
  io.counters.values[WILLS]! += 1;
  const publication = willToPublication(will!, turns.wallMs());
  hooks.monitor?.published(tenant.name, session.clientId, publication, 'will');
  wrapIfDelayed(sessions.tenants, tenant.name, publication, () =>
    sessions.willRights.originOf(session.connection, session.identity, will!),
  );
  if (publication.retain) publication.stamp = session.stamp;
  // The client's next connection needs no majority, so it waits for a fenced will only as for the other messages.
  if (publication.stamp !== null && !session.queue.isStored) {
    session.publishWill(publication, () => undefined);
    return done();
  }
  // The inbox keeps its copy until the will is delivered, because this node may die or find no quorum.
  session.publishWill(publication, () =>
    session.queue.detach(
      publication.status === STATUS.NO_QUORUM ? WILL.KEEP : WILL.DISCARD,
      session.expirySeconds,
      done,
    ),
  );
}
