/**
 * The broker as the sender of messages to a client: PUBLISH and PUBREL go out, and PUBACK, PUBREC and PUBCOMP come in.
 * For a persistent session, inbox-consumer.ts sends the messages of QoS 1 and 2 instead.
 */
import { DROP, DROPS } from '../../base/metrics.js';
import { PUBACK, PUBCOMP, PUBREC, PUBREL, REASON } from '../codec/packet.js';
import { RUN_BYTES_MAX, renumber } from '../publish/burst.js';
import type { Publication } from '../publish/publication.js';
import type { Subscription } from '../tenant.js';
import type { InboxConsumer } from './inbox-consumer.js';
import { AWAITING } from './inflight-out.js';
import { Backlog, Queued, takeShared, type Unshared } from './queue.js';
import type { Session } from './session.js';

/** A message of this QoS could be sent at once. */
export function canDeliverNow(session: Session, qos: number): boolean {
  if (session.ended || !session.canWrite()) return false;
  if (qos === 0) return true;
  if (session.inboxConsumer !== null) return session.inboxConsumer.hasRoom;
  return session.window.count < session.windowMax && session.queuedCount === 0;
}

export function deliverQos0(session: Session, publication: Publication, subscription: Subscription): void {
  if (session.connection.isFull) {
    session.shard.counters.values[DROPS + DROP.SLOW_CONSUMER]! += 1;
    return;
  }
  const retain = subscription.retainAsPublished && publication.retain ? 1 : 0;
  session.write(publication, 0, 0, 0, retain, subscription.ids);
}

/** QoS 1 or 2 to a transient session: sent within the window, else queued to the limit. False: dropped. */
export function deliverOrQueue(
  session: Session,
  publication: Publication,
  subscription: Subscription,
  qos: number,
): boolean {
  const retain = subscription.retainAsPublished && publication.retain ? 1 : 0;
  if (session.window.count < session.windowMax && session.queuedCount === 0 && session.canWrite()) {
    transmit(session, publication, subscription, qos, retain);
    return true;
  }
  return enqueue(session, new Queued(publication.kept(), subscription, qos, retain));
}

/** How many messages of QoS 1 from another node may go as a run of `bytes`: their packet ids can be those of one session. */
export function roomForRemote(first: Publication, bytes: number): number {
  const { locals, shards, resolved } = first.topic!;
  if (first.qos !== 1 || !resolved || locals.length !== 1 || shards.length > 0) return 0;
  return roomForRun(locals[0]!.session, first, locals[0]!, Math.min(bytes, RUN_BYTES_MAX));
}

/** How many messages of QoS 1 could be sent at once, in a run of `bytes` that begins with `first`. */
function roomForRun(session: Session, first: Publication, { qos, ids }: Subscription, bytes: number): number {
  const isPlain = qos > 0 && ids === null && session.inboxConsumer === null && session.queuedCount === 0;
  return isPlain && session.connection.takesRun(first, bytes) ? session.windowMax - session.window.count : 0;
}

/** Such a run, with this session's packet ids written into it. */
export function passRun(session: Session, run: Publication): void {
  session.lastId = renumber(run, session.window, session.lastId);
  session.connection.passRun(run, null);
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
    session.window.release(id);
    return;
  }
  if (subscription.group !== null) {
    session.sharedInFlight ??= new Map();
    session.sharedInFlight.set(id, new Queued(publication.kept(), subscription, qos, retain));
  }
}

function nextId(session: Session, qos: number): number {
  const state = qos === 1 ? AWAITING.PUBACK : AWAITING.PUBREC;
  session.lastId = session.window.takeNext(session.lastId, state);
  return session.lastId;
}

/** A retained message found for a new subscription; RETAIN is set [MQTT-3.3.1-8]. */
export function deliverRetained(
  session: Session,
  publication: Publication,
  subscription: Subscription,
  qos: number,
): void {
  if (!session.mayRead(publication)) return;
  if (qos === 0) session.write(publication, 0, 0, 0, 1, subscription.ids);
  else if (session.window.count < session.windowMax && session.queuedCount === 0 && session.canWrite())
    transmit(session, publication, subscription, qos, 1);
  else enqueue(session, new Queued(publication, subscription, qos, 1));
}

function enqueue(session: Session, queued: Queued): boolean {
  const { limits, counters } = session.shard;
  session.backlog ??= new Backlog();
  const { backlog } = session;
  const cost = queued.publication.costBytes;
  while (backlog.count >= limits.queueMessagesMax || backlog.bytes + cost > limits.queueBytesMax) {
    counters.values[DROPS + DROP.QUEUE_FULL]! += 1;
    session.router.dropLog?.queueFull(session.tenant.name, session.clientId);
    if (limits.queueDropPolicy === 'newest' || backlog.count === 0) return false;
    backlog.shift();
  }
  backlog.push(queued);
  return true;
}

/** The window or the socket has room again. */
export function resumeSending(session: Session): void {
  if (session.ended) return;
  if (session.inboxConsumer !== null) session.inboxConsumer.pump();
  while (session.queuedCount > 0 && session.window.count < session.windowMax && session.canWrite()) {
    const { publication, subscription, qos, retain } = session.backlog!.shift();
    const isWanted = session.feed?.lets(publication, retain) !== false && session.mayRead(publication);
    if (isWanted) transmit(session, publication, subscription, qos, retain);
  }
  if (session.feed !== null) session.feed.pump();
}

export function receiveAck(session: Session, type: number, packetId: number, reasonCode: number): void {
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
  if (session.feed !== null) session.feed.pump();
}

function onTransientAck(session: Session, type: number, packetId: number, reasonCode: number): void {
  const { window } = session;
  const state = window.stateOf(packetId);
  if (type === PUBREC) {
    if (state === AWAITING.PUBREC && reasonCode < 0x80) {
      window.advance(packetId, AWAITING.PUBCOMP);
      session.sharedInFlight?.delete(packetId);
      session.sendAck(PUBREL, packetId, 0);
      return;
    }
    if (state === AWAITING.PUBCOMP) return session.sendAck(PUBREL, packetId, 0);
    if (state === AWAITING.NOTHING) return sendUnknownPubrel(session, packetId, reasonCode);
    if (state !== AWAITING.PUBREC) return onStrayAck(session, state);
  } else if (state !== (type === PUBACK ? AWAITING.PUBACK : AWAITING.PUBCOMP))
    return onStrayAck(session, state);
  window.release(packetId);
  session.sharedInFlight?.delete(packetId);
  resumeSending(session);
}

/** An acknowledgement that does not answer what is in flight; where nothing is, it comes late and means nothing. */
export function onStrayAck(session: Session, state: number): void {
  if (state === AWAITING.NOTHING) return;
  const why = 'an acknowledgement is not of the kind that its packet identifier awaits';
  session.connection.fail(REASON.protocolError, 'MQTT-4.13.1-1', why);
}

function sendUnknownPubrel(session: Session, packetId: number, reasonCode: number): void {
  if (reasonCode < 0x80) session.sendAck(PUBREL, packetId, REASON.packetIdentifierNotFound);
}

/** What a shared group is to give to another member, now that this one goes. */
export function takeRedeliveries(session: Session): Unshared[] {
  const taken = takeShared(session.sharedInFlight, session.backlog);
  session.sharedInFlight = null;
  return taken;
}
