/**
 * The broker as the sender of messages to a client: PUBLISH and PUBREL go out, and PUBACK, PUBREC and PUBCOMP come in.
 * For a persistent session, inbox-queue.ts sends the messages of QoS 1 and 2 instead.
 */

import { admissionOf } from '../../base/queue-limits.js';
import { PUBACK, PUBCOMP, PUBREC, PUBREL, REASON } from '../../codec/codec.js';
import { BURST_BYTES_MAX } from '../message/burst.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import type { Session } from '../session/session.js';
import type { InboxConsumer } from './inbox-queue.js';
import { AWAITING, renumber } from './inflight-out.js';
import { countQueueDrop } from './queue-drop.js';
import { countDenied } from './read-acl.js';
import { QueuedMessage, SendQueue, SharedInFlight, takeShared } from './send-queue.js';

/** Returns whether a message of this QoS could be sent to the client without waiting. */
export function canDeliverNow(session: Session, qos: number): boolean {
  if (session.ended || !session.canWrite()) return false;
  if (qos === 0) return true;
  if (session.inboxConsumer !== null) return session.inboxConsumer.hasCapacity;
  return session.inflightOut.count < session.inflightOutMax && session.queuedCount === 0;
}

/** Returns whether the next QoS 1 or 2 message must wait for an acknowledgement. */
export function isWindowFull({ inboxConsumer, inflightOut, inflightOutMax }: Session): boolean {
  return (inboxConsumer?.inflight ?? inflightOut).count >= inflightOutMax;
}

export function deliverQos0(session: Session, publication: Publication, subscription: Subscription): void {
  const { connection } = session;
  if (connection.isFull && (!session.shard.outbox.hurry(connection) || connection.isFull)) {
    dropQos0(session, publication);
    return;
  }
  const retain = subscription.retainAsPublished && publication.retain ? 1 : 0;
  session.write(publication, 0, 0, 0, retain, subscription.ids);
}

/** Sends a QoS 0 message that was held. It has been counted against the buffer already, so only a rate can drop it. */
export function sendHeldQos0(session: Session, publication: Publication, subscription: Subscription): void {
  if (session.connection.throttle?.holdsOutput) return dropQos0(session, publication);
  const retain = subscription.retainAsPublished && publication.retain ? 1 : 0;
  session.write(publication, 0, 0, 0, retain, subscription.ids);
}

function dropQos0({ drops, connection }: Session, publication: Publication): void {
  const isOverRate = connection.throttle?.holdsOutput === true;
  if (isOverRate) connection.account!.countRefusal();
  connection.sentDropped++;
  drops.drop(isOverRate ? 'rate_quota' : 'slow_consumer', publication, connection);
}

/**
 * Sends a QoS 1 or 2 message to a transient session, or queues it if it must wait. Returns false if a full queue
 * dropped it.
 */
export function deliverOrQueue(
  session: Session,
  publication: Publication,
  subscription: Subscription,
  qos: number,
): boolean {
  const retain = subscription.retainAsPublished && publication.retain ? 1 : 0;
  if (session.inflightOut.count < session.inflightOutMax && session.queuedCount === 0 && session.canWrite()) {
    transmit(session, publication, subscription, qos, retain);
    return true;
  }
  return enqueue(session, new QueuedMessage(publication.compactCopy(), subscription, qos, retain));
}

/** Returns how many messages of a QoS 1 burst the session can take in one piece. */
export function burstCapacity(session: Session, first: Publication, { qos, ids }: Subscription): number {
  if (first.qos !== 1) return 0;
  const bytes = Math.min(first.passEnd - first.passStart, BURST_BYTES_MAX);
  const isPlain = qos > 0 && ids === null && session.inboxConsumer === null && session.queuedCount === 0;
  if (!isPlain || session.outputOrder !== null || !session.connection.acceptsBurst(first, bytes)) return 0;
  const free = session.inflightOutMax - session.inflightOut.count;
  const { throttle } = session.connection;
  return throttle === null ? free : Math.min(free, throttle.outputCapacity(bytes));
}

/** Writes the session's packet ids into a QoS 1 burst and sends it. `burstCapacity` has ensured that it fits. */
export function sendBurst(session: Session, burst: Publication): void {
  session.lastPacketId = renumber(burst, session.inflightOut, session.lastPacketId);
  session.connection.sendBurst(burst, null);
}

function transmit(
  session: Session,
  publication: Publication,
  subscription: Subscription,
  qos: number,
  retain: number,
): void {
  const id = nextId(session, qos);
  if (!session.write(publication, qos, id, 0, retain, subscription.ids)) {
    session.inflightOut.release(id);
    return;
  }
  if (subscription.group !== null) {
    session.sharedInFlight ??= new SharedInFlight();
    session.sharedInFlight.add(id, new QueuedMessage(publication.compactCopy(), subscription, qos, retain));
  }
}

function nextId(session: Session, qos: number): number {
  const state = qos === 1 ? AWAITING.PUBACK : AWAITING.PUBREC;
  session.lastPacketId = session.inflightOut.takeNext(session.lastPacketId, state);
  return session.lastPacketId;
}

/** Sends or queues a retained message for a new subscription, with RETAIN set [MQTT-3.3.1-8]. */
export function deliverRetained(
  session: Session,
  publication: Publication,
  subscription: Subscription,
  qos: number,
): void {
  if (qos === 0) session.write(publication, 0, 0, 0, 1, subscription.ids);
  else if (
    session.inflightOut.count < session.inflightOutMax &&
    session.queuedCount === 0 &&
    session.canWrite()
  )
    transmit(session, publication, subscription, qos, 1);
  else enqueue(session, new QueuedMessage(publication, subscription, qos, 1));
}

/** Returns whether a message could wait for a session, and leave half of the limits of its queue to new messages. */
export function hasSpareCapacity(
  { connection, shard, sendQueue, inboxConsumer }: Session,
  costBytes: number,
  heldCount = 0,
): boolean {
  if (inboxConsumer !== null) return true;
  const { limits } = connection.policy;
  if (limits.connectedQueuesBytesMax > 0) return shard.queueBudget.hasSpareCapacity(costBytes);
  return (
    admissionOf(
      limits,
      2 * ((sendQueue?.count ?? 0) + heldCount),
      2 * (sendQueue?.bytes ?? 0),
      2 * costBytes,
    ) === 'fits'
  );
}

function enqueue(session: Session, queued: QueuedMessage): boolean {
  const { limits } = session.connection.policy;
  session.sendQueue ??= new SendQueue(session);
  const { sendQueue } = session;
  const budget = limits.connectedQueuesBytesMax > 0 ? session.shard.queueBudget : null;
  sendQueue.useBudget(budget);
  if (budget === null || budget.isFilling) session.shard.outbox.hurry(session.connection);
  if (budget === null) {
    const cost = queued.publication.costBytes;
    for (;;) {
      const admission = admissionOf(limits, sendQueue.count, sendQueue.bytes, cost);
      if (admission === 'fits') break;
      const dropped = admission === 'displaces' ? sendQueue.shift() : queued;
      countQueueDrop(session, dropped.publication, 'limits');
      if (dropped === queued) return false;
    }
  } else if (!budget.admit(sendQueue, queued.publication)) {
    countQueueDrop(session, queued.publication, 'budget');
    return false;
  }
  sendQueue.push(queued);
  return true;
}

/** Sends waiting messages after an in-flight slot has become free or the socket has drained. */
export function resumeSending(session: Session): void {
  if (session.ended) return;
  if (session.inboxConsumer !== null) session.inboxConsumer.pump();
  while (
    session.queuedCount > 0 &&
    session.inflightOut.count < session.inflightOutMax &&
    session.canWrite()
  ) {
    const mayRead = session.readAcl === null || session.readAcl.allowsQueued(session.sendQueue!.at(0)!.copy);
    if (mayRead === undefined) break;
    const { publication, subscription, qos, retain } = session.sendQueue!.shift();
    if (session.retainedFeed?.shouldSendQueued(publication, retain, subscription) === false) continue;
    if (mayRead) transmit(session, publication, subscription, qos, retain);
    else countDenied(session, publication);
  }
  session.resumeOrdered();
}

export function receiveAck(session: Session, type: number, packetId: number, reasonCode: number): void {
  if (type === PUBACK && session.shard.queueMembers?.onPuback(session, packetId, reasonCode)) return;
  if (session.inboxConsumer !== null)
    onInboxConsumerAck(session, session.inboxConsumer, type, packetId, reasonCode);
  else onTransientAck(session, type, packetId, reasonCode);
}

function onInboxConsumerAck(
  session: Session,
  inboxConsumer: InboxConsumer,
  type: number,
  packetId: number,
  reasonCode: number,
): void {
  if (type === PUBACK) inboxConsumer.onPuback(packetId);
  else if (type === PUBCOMP) inboxConsumer.onPubcomp(packetId);
  else if (!inboxConsumer.onPubrec(packetId, reasonCode)) sendUnknownPubrel(session, packetId, reasonCode);
  session.resumeOrdered();
}

function onTransientAck(session: Session, type: number, packetId: number, reasonCode: number): void {
  const { inflightOut } = session;
  const state = inflightOut.stateOf(packetId);
  if (type === PUBREC) {
    if (state === AWAITING.PUBREC && reasonCode < 0x80) {
      inflightOut.advance(packetId, AWAITING.PUBCOMP);
      session.sharedInFlight?.delete(packetId);
      session.sendAck(PUBREL, packetId, 0);
      return;
    }
    if (state === AWAITING.PUBCOMP) return session.sendAck(PUBREL, packetId, 0);
    if (state === AWAITING.NOTHING) return sendUnknownPubrel(session, packetId, reasonCode);
    if (state !== AWAITING.PUBREC) return onStrayAck(session, state);
  } else if (state !== (type === PUBACK ? AWAITING.PUBACK : AWAITING.PUBCOMP))
    return onStrayAck(session, state);
  inflightOut.release(packetId);
  session.sharedInFlight?.delete(packetId);
  resumeSending(session);
}

/**
 * Closes the connection for an acknowledgement of the wrong type. One for an id that is not in flight is late, and is
 * ignored.
 */
export function onStrayAck(session: Session, state: number): void {
  if (state === AWAITING.NOTHING) return;
  const reason = 'the acknowledgement has the wrong type for its packet identifier';
  session.connection.fail(REASON.protocolError, 'MQTT-4.13.1-1', reason);
}

function sendUnknownPubrel(session: Session, packetId: number, reasonCode: number): void {
  if (reasonCode < 0x80) session.sendAck(PUBREL, packetId, REASON.packetIdentifierNotFound);
}

/** Takes the messages that must go to other members of their shared groups, because this session is ending. */
export function takeRedeliveries(session: Session): QueuedMessage[] {
  const taken = takeShared(session.sharedInFlight, session.sendQueue);
  session.sharedInFlight = null;
  return taken;
}
