/** The broker as the receiver of a client's messages: PUBLISH and PUBREL come in, and PUBACK, PUBREC and PUBCOMP go out. */
import { ACL_DENIALS, DROP, DROPS } from '../../base/metrics.js';
import { STATUS } from '../../contract/contract.js';
import { decide, tellPublished, whenDecided } from '../auth/async-acl.js';
import { PublishAcl } from '../auth/publish-acl.js';
import { PUBACK, PUBCOMP, PUBREC, REASON } from '../codec/packet.js';
import type { PublishView } from '../codec/publish-view.js';
import { takesRuns } from '../publish/burst.js';
import type { Publication } from '../publish/publication.js';
import { isUtf8Payload } from '../publish/publish-checks.js';
import { count, fill, fillRefused, takeRun } from '../publish/received-publish.js';
import type { Topic } from '../tenant.js';
import { Inbound } from './inflight-in.js';
import type { Session } from './session.js';

/** Checks a client's PUBLISH and submits it for routing. Reading pauses if too much is pending afterwards. */
export function receivePublish(session: Session, view: PublishView): void {
  const { connection, shard } = session;
  const { limits } = shard;
  if (view.qos > limits.qosMax)
    return connection.fail(REASON.qosNotSupported, 'MQTT-3.2.2-11', 'QoS is not served');
  if (view.retain === 1 && !shard.features.retain)
    return connection.fail(REASON.retainNotSupported, 'MQTT-3.2.2-14', 'retained messages are not served');
  const topic = session.topics.of(view);
  if (topic === null && !session.topics.beyondLimits) return;
  count(view, shard.counters);
  if (view.qos > 0 && !admit(session, view, topic)) return;
  if (topic === null) {
    shard.counters.values[DROPS + DROP.LIMIT]! += 1;
    return refusePublish(session, view, REASON.topicNameInvalid);
  }
  if (topic.isReserved) return deny(session, view);
  if (!shard.permitsAll && !mayPublish(session, topic, view.qos, view.retain === 1))
    return deny(session, view);
  if (view.payloadFormat === 1 && !isUtf8Payload(view)) {
    shard.counters.values[DROPS + DROP.PAYLOAD_FORMAT]! += 1;
    return refusePublish(session, view, REASON.payloadFormatInvalid);
  }
  if (shard.observer !== null) tellPublished(session, view, topic);
  const publication = shard.fast;
  fill(publication, view, topic, shard.wallMs());
  if (view.packetEnd < view.runLimit && takesRuns(topic, view.qos)) beginRun(session, publication, view);
  if (view.qos === 2 && session.inboxConsumer !== null)
    publication.markInstance = session.inboxConsumer.attachment;
  if (session.submit(publication)) shard.replaceFast();
  if (session.pendingCount > limits.pendingPublishMax || session.pendingBytes > limits.pendingPublishBytesMax)
    connection.holdReading();
  else if (shard.congested) shard.holdReader(connection);
}

/** Not where a plugin wants to see each message, nor beyond what the client may have open. */
function beginRun(session: Session, publication: Publication, view: PublishView): void {
  const { observer, decides, limits, counters } = session.shard;
  if (observer !== null || decides || !session.dispatchesAtOnce(publication.topic!)) return;
  const inbound = view.qos > 0 ? session.inbound : null;
  const room = Math.min(
    limits.pendingPublishMax - session.pendingCount,
    limits.inflightInboundMax - (inbound?.open ?? 0),
  );
  takeRun(publication, view, room, counters);
  if (inbound !== null) inbound.open += publication.count - 1;
}

/** Nothing more is read from the client until it is decided, so the view stays as it is. */
export function decidePublish(session: Session, view: PublishView): void {
  const { connection, shard, identity } = session;
  const topic = session.topics.of(view);
  const answer = topic === null || decide(shard, identity, 'publish', topic.name, view.qos);
  if (typeof answer !== 'boolean') {
    connection.memory.keep();
    connection.holdDeciding();
  }
  whenDecided(shard, answer, isAllowed => {
    if (session.ended) return;
    session.isRefused = !isAllowed;
    receivePublish(session, view);
    session.isRefused = false;
    connection.releaseDeciding();
  });
}

/** Packet id and Receive Maximum of a QoS 1 or 2 PUBLISH; false when it goes no further. */
function admit(session: Session, view: PublishView, topic: Topic | null): boolean {
  const { packetId, qos } = view;
  session.inbound ??= new Inbound();
  const { inbound } = session;
  if (qos === 2 && inbound.hasReceived(packetId)) {
    // Sent again: it is answered, not published, until it is released [MQTT-4.3.3-10].
    if (inbound.isPending(packetId)) return false;
    if (view.retain === 1 && topic !== null && inbound.isRestored(packetId))
      retainAgain(session, view, topic);
    else session.sendAck(PUBREC, packetId, 0);
    return false;
  }
  if (session.connection.version === 5 && inbound.open >= session.shard.limits.inflightInboundMax) {
    const why = 'more messages than Receive Maximum are open';
    session.connection.fail(REASON.receiveMaximumExceeded, 'MQTT-3.3.4-9', why);
    return false;
  }
  inbound.begin(qos, packetId);
  return true;
}

/** An older one of QoS 1 may have been sent again just before it, and must not be what stays. */
function retainAgain(session: Session, view: PublishView, topic: Topic): void {
  const { shard } = session;
  const publication = shard.fast;
  fill(publication, view, topic, shard.wallMs());
  publication.onlyRetained = true;
  if (session.submit(publication)) shard.replaceFast();
}

function mayPublish(session: Session, topic: Topic, qos: number, retain: boolean): boolean {
  if (session.isRefused) return false;
  session.publishAcl ??= new PublishAcl();
  return session.publishAcl.mayPublish(session.shard.authorizer, session.identity, topic, qos, retain);
}

function deny(session: Session, view: PublishView): void {
  session.shard.counters.values[ACL_DENIALS]! += 1;
  session.shard.counters.values[DROPS + DROP.NOT_AUTHORIZED]! += 1;
  refusePublish(session, view, REASON.notAuthorized);
}

/** MQTT 5 is told why; before MQTT 5 a message that is refused is acknowledged and dropped [MQTT-3.3.5-2]. */
function refusePublish(session: Session, view: PublishView, reasonCode: number): void {
  if (view.qos === 0) return;
  // An earlier attempt may have reached some, who would be passed over when the packet id is used anew.
  if (view.qos === 2 && view.dup === 1) session.inboxConsumer?.release(view.packetId, () => undefined);
  const publication = session.shard.fast;
  fillRefused(publication, view, reasonCode);
  if (session.submitRefused(publication)) session.shard.replaceFast();
}

/** Sends PUBACK or PUBREC for a finished publication, or closes the connection if a store failed to take it. */
export function acknowledgePublish(session: Session, publication: Publication): void {
  const { failure } = publication;
  if (failure !== 0 && failure < 0x80) {
    session.connection.fail(REASON.implementationSpecificError, '4.13', 'the message could not be stored');
    return;
  }
  const isV5 = session.connection.version === 5;
  let reasonCode = isV5 ? failure : 0;
  if (isV5 && failure === 0 && publication.receivers === 0) reasonCode = REASON.noMatchingSubscribers;
  if (publication.count === 1) return answer(session, publication, reasonCode);
  const { parts } = session.router;
  const lacking = isV5 ? publication.lacking : null;
  for (let at = 0, part = parts.first(publication); part !== null; at++, part = parts.next())
    answer(session, part, lacking?.has(at) ? REASON.quotaExceeded : reasonCode);
}

function answer(session: Session, { qos, packetId }: Publication, reasonCode: number): void {
  session.inbound!.answer(qos, packetId, reasonCode);
  session.sendAck(qos === 1 ? PUBACK : PUBREC, packetId, reasonCode);
}

export function receivePubrel(session: Session, packetId: number): void {
  const { inbound } = session;
  if (!inbound?.hasReceived(packetId))
    return session.sendAck(PUBCOMP, packetId, REASON.packetIdentifierNotFound);
  if (session.inboxConsumer === null) {
    inbound.release(packetId);
    return session.sendAck(PUBCOMP, packetId, 0);
  }
  // Were PUBCOMP sent before the release is durable, the client could use the id anew and lose that message.
  session.inboxConsumer.release(packetId, status => {
    if (session.ended) return;
    if (status !== STATUS.OK) return session.onStoreLost();
    inbound.release(packetId);
    session.sendAck(PUBCOMP, packetId, 0);
  });
}

/** QoS 2 packet ids that were received in an earlier connection and are not released. */
export function restoreReceived(session: Session, packetIds: readonly number[]): void {
  if (packetIds.length === 0) return;
  session.inbound = new Inbound();
  session.inbound.restore(packetIds);
}
