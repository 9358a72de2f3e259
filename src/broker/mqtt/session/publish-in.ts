/** The broker as the receiver of a client's messages: PUBLISH and PUBREL come in, and PUBACK, PUBREC and PUBCOMP go out. */

import { ACL_DENIAL, ACL_DENIALS } from '../../../common/base/metrics.js';
import { DROP_TEXTS, type DropReason } from '../../../common/contract/drops.js';
import type { AttachReply } from '../../../common/contract/inbox.js';
import { PUBCOMP, PUBREC, REASON } from '../../codec/codec.js';
import type { PublishView } from '../../codec/publish-view.js';
import { type Decision, decide, failUndecided, whenDecided } from '../auth/async-acl.js';
import { interceptPublish, Stopped } from '../auth/intercept.js';
import { PublishAcl } from '../auth/publish-acl.js';
import { releaseReceived } from '../delivery/inbox-requests.js';
import { TARGET } from '../message/kind.js';
import type { Publication } from '../message/publication.js';
import type { Topic } from '../message/topic.js';
import { count, fill, fillRefused } from '../publish/received-publish.js';
import { delayOf, finalTopicOf, wrapIfDelayed } from '../tenants/delayed-publish.js';
import { beginBatch } from './batching.js';
import { InflightIn } from './inflight-in.js';
import type { Session } from './session.js';

/**
 * Checks a client's PUBLISH and submits it for routing. Reading pauses if too much is pending afterwards. `mayBatch` is
 * false if the authorizer must see the next message too, and `isRefused` is true if `Authorizer.decide` has refused this one.
 */
export function receivePublish(
  session: Session,
  view: PublishView,
  mayBatch: boolean,
  isRefused = false,
): void {
  const { connection, io, hooks } = session;
  const { limits, features } = connection.policy;
  if (view.qos > limits.qosMax)
    return connection.fail(REASON.qosNotSupported, 'MQTT-3.2.2-11', 'this QoS is not supported');
  if (view.retain === 1 && !features.retain)
    return connection.fail(REASON.retainNotSupported, 'MQTT-3.2.2-14', 'retained messages are not supported');
  const topic = session.topics.of(view);
  if (topic === null && !session.topics.beyondLimits) return;
  count(view, io.counters);
  const isTraced =
    hooks.monitor !== null && topic !== null && hooks.monitor.publishReceived(session, view, topic);
  if (view.qos > 0 && !admit(session, view, topic, isRefused)) return;
  if (topic === null) return refuseInvalid(session, view, topic, 'topic_limit');
  if (topic.isSpecial && refusesSpecial(session, view, topic)) return;
  if (
    !connection.access.permitsAll &&
    (isRefused || !mayPublish(session, topic, view.qos, view.retain === 1))
  )
    return deny(session, view, topic);
  if (!view.hasDeclaredFormat) return refuseInvalid(session, view, topic, 'payload_format');
  if (hooks.intercept === null) route(session, view, topic, mayBatch && !isTraced);
  else intercept(session, view, topic);
}

/** Refuses a PUBLISH whose topic is reserved or has an invalid delay, and returns whether it has. */
function refusesSpecial(session: Session, view: PublishView, topic: Topic): boolean {
  const { sessions, tenant } = session;
  if (isReserved(session, topic)) {
    deny(session, view, topic);
    return true;
  }
  const delay = delayOf(sessions.tenants, tenant.name, topic.name);
  if (delay?.kind !== 'invalid') return false;
  refuseInvalid(session, view, topic, 'delay_invalid', () => delay.why);
  return true;
}

function isReserved(session: Session, topic: Topic): boolean {
  return (
    topic.isReserved ||
    (topic.isSpecial && session.sessions.tenants.reserves(session.tenant.name, finalNameOf(session, topic)))
  );
}

/** Returns the topic name for which the client needs the right to publish. */
function finalNameOf({ sessions, tenant }: Session, { isSpecial, name }: Topic): string {
  return isSpecial ? finalTopicOf(sessions.tenants, tenant.name, name) : name;
}

/** `view` is null unless the next packets may join the message. */
function wrapDelayed(session: Session, publication: Publication, view: PublishView | null): void {
  const { sessions, tenant, connection, identity } = session;
  const { topic, qos, retain } = publication;
  const delayBytes = topic!.name.length - finalNameOf(session, topic!).length;
  if (view !== null && delayBytes > 0 && sessions.willRights.hasOneOrigin(identity))
    beginBatch(session, publication, view, delayBytes);
  wrapIfDelayed(sessions.tenants, tenant.name, publication, () =>
    sessions.willRights.originOf(connection, identity, { topic: topic!.name, qos, retain }),
  );
}

function route(session: Session, view: PublishView, topic: Topic, mayBatch: boolean): void {
  const { connection, turns, io, hooks, sessions } = session;
  const isTraced = hooks.monitor?.publishAccepted(session, view, topic) === true;
  if (hooks.observer !== null) notifyPublished(session, view, topic);
  const publication = sessions.reusablePublication;
  fill(publication, view, topic, turns.clusterMs());
  const mayExtend = view.packetEnd < view.batchLimit && mayBatch && !isTraced;
  if (topic.isSpecial) wrapDelayed(session, publication, mayExtend ? view : null);
  else if (mayExtend) beginBatch(session, publication, view);
  if (view.qos === 2) publication.markAttachment = session.attachment;
  if (session.submit(publication)) sessions.replaceReusable();
  if (
    session.pendingCount > io.limits.pendingPublishMax ||
    session.pendingBytes > io.limits.pendingPublishBytesMax ||
    exceedsReceiveMax(session)
  )
    connection.pausePublishing();
  else if (io.pressure.congested) io.pressure.pause(connection);
}

/**
 * Returns whether a client must wait because it ignores the Receive Maximum. It waits only for the broker's own work, since
 * its PUBRELs lie behind its unread messages. The 65,535 packet ids bound the unreleased ones, as with MQTT 3.
 */
function exceedsReceiveMax({ connection, inflightIn, pendingCount }: Session): boolean {
  const { inflightInboundMax } = connection.policy.limits;
  return (
    pendingCount > inflightInboundMax &&
    connection.version === 5 &&
    (inflightIn?.open ?? 0) > inflightInboundMax
  );
}

/** Lets the plugin change or refuse a message. Reading pauses while a server decides on a changed topic. */
function intercept(session: Session, received: PublishView, receivedTopic: Topic): void {
  const { connection, turns, hooks, sessions, identity } = session;
  const view = interceptPublish(sessions, connection, identity, received, receivedTopic.name);
  if (view instanceof Stopped) {
    hooks.monitor?.publishRefused(session, received, receivedTopic, view.reason, () => view.detail);
    const reasonCode = REASON.implementationSpecificError;
    session.io.clientLog.count(
      connection,
      'message',
      reasonCode,
      DROP_TEXTS[view.reason],
      receivedTopic.name,
      () => view.detail,
    );
    return refusePublish(session, received, reasonCode);
  }
  if (view === received) return route(session, view, receivedTopic, false);
  const topic = session.router.topicOf(session.tenant, view.buffer, view.topicStart, view.topicEnd);
  if (topic.name === receivedTopic.name) return route(session, view, topic, false);
  const retain = view.retain === 1;
  if (topic.isSpecial && refusesSpecial(session, view, topic)) return;
  if (!mayPublish(session, topic, view.qos, retain)) return deny(session, view, topic);
  const response = decide(connection, identity, 'publish', finalNameOf(session, topic), view.qos, retain);
  if (response instanceof Promise) {
    connection.memory.keep();
    connection.pauseForChangedTopic();
  }
  whenDecided(turns, response, isAllowed => {
    if (session.ended) return dropReceived(session, view, topic, 'publisher_waiting');
    if (closesUndecided(session, view, topic, isAllowed)) return;
    if (isAllowed) route(session, view, topic, false);
    else deny(session, view, topic);
    connection.resumeAfterChangedTopic();
  });
}

/** MQTT 3 can only acknowledge a message, which would lose it. The client sends it again after it has reconnected. */
function closesUndecided(session: Session, view: PublishView, topic: Topic, decision: Decision): boolean {
  if (decision !== null || view.qos === 0 || session.connection.version === 5) return false;
  logDenial(session, view, topic);
  failUndecided(session.connection);
  return true;
}

/**
 * Asks `Authorizer.decide` before it handles a PUBLISH, unless an earlier response still holds. Reading
 * pauses until the response arrives, so `view` stays valid.
 */
export function decidePublish(session: Session, view: PublishView): void {
  const { connection, identity } = session;
  const topic = session.topics.of(view);
  if (topic === null) return session.ended ? undefined : receivePublish(session, view, false);
  const { authorizer } = connection.access;
  const { qos } = view;
  const retain = view.retain === 1;
  const acl = (session.publishAcl ??= new PublishAcl());
  const name = finalNameOf(session, topic);
  if (acl.isDecided(authorizer, name, qos, retain, connection.lastReceivedMs))
    return receivePublish(session, view, true);
  const response = decide(connection, identity, 'publish', name, qos, retain);
  if (response === true)
    return receivePublish(session, view, acl.keepDecision(authorizer, name, qos, retain));
  awaitDecision(session, view, topic, response);
}

function awaitDecision(
  session: Session,
  view: PublishView,
  topic: Topic,
  response: Decision | Promise<Decision>,
): void {
  const { connection, turns } = session;
  if (response instanceof Promise) {
    connection.memory.keep();
    connection.pauseForAuthorizer();
  }
  whenDecided(turns, response, isAllowed => {
    if (session.ended) return dropReceived(session, view, topic, 'publisher_waiting');
    if (closesUndecided(session, view, topic, isAllowed)) return;
    receivePublish(session, view, false, !isAllowed);
    connection.resumeAfterAuthorizer();
  });
}

/** Checks the packet id of a QoS 1 or 2 PUBLISH. Returns false if the message must not be routed. */
function admit(session: Session, view: PublishView, topic: Topic | null, isRefused: boolean): boolean {
  const { packetId, qos } = view;
  session.inflightIn ??= new InflightIn();
  const { inflightIn } = session;
  if (qos === 2 && inflightIn.hasReceived(packetId)) {
    // Until PUBREL, a resent message is acknowledged but not published again [MQTT-4.3.3-10].
    if (inflightIn.isPending(packetId)) return false;
    // A plugin may have retained something else in the message's place. The packet may also name another topic now.
    if (
      view.retain === 1 &&
      topic !== null &&
      finalNameOf(session, topic) === topic.name &&
      inflightIn.isRestored(packetId) &&
      session.hooks.intercept === null &&
      !isRefused &&
      !isReserved(session, topic) &&
      mayPublish(session, topic, qos, true)
    )
      retainAgain(session, view, topic);
    else {
      const isUntaken = session.supportsReasonCodes && !inflightIn.isTaken(packetId);
      session.sendAckInOrder(PUBREC, packetId, isUntaken ? REASON.noMatchingSubscribers : 0);
    }
    return false;
  }
  inflightIn.begin(qos, packetId);
  return !(qos === 2 && inflightIn.hasRefusals && refusesAgain(session, view));
}

/**
 * Refuses the repeat of a refused QoS 2 message, which other receivers may have, and returns whether it has. Any other
 * message with its packet id is new [MQTT-4.3.3-9], and replaces its mark. An MQTT 3 client was disconnected to send it again.
 */
function refusesAgain(session: Session, view: PublishView): boolean {
  const inflightIn = session.inflightIn!;
  if (inflightIn.takeRefusal(view.packetId) && view.dup === 1 && session.supportsReasonCodes) {
    submitRefusal(session, view, REASON.quotaExceeded, session.attachment);
    return true;
  }
  const old = view.dup === 1 ? [] : inflightIn.takeOldRefusals(session.turns.monotonicMs());
  if (old.length > 0) releaseReceived(session.storedQueue!, old, () => undefined);
  return false;
}

/**
 * Retains a resent QoS 2 message again, because an older QoS 1 message may have been resent just before it and replaced
 * it.
 */
function retainAgain(session: Session, view: PublishView, topic: Topic): void {
  const { turns, sessions } = session;
  const publication = sessions.reusablePublication;
  fill(publication, view, topic, turns.clusterMs());
  publication.target = TARGET.RETAINED;
  publication.receivers = Number(session.inflightIn!.isTaken(view.packetId));
  if (session.submit(publication)) sessions.replaceReusable();
}

function mayPublish(session: Session, topic: Topic, qos: number, retain: boolean): boolean {
  session.publishAcl ??= new PublishAcl();
  return session.publishAcl.mayPublish(
    session.connection.access.authorizer,
    session.identity,
    finalNameOf(session, topic),
    qos,
    retain,
  );
}

function logDenial(session: Session, view: PublishView, topic: Topic): void {
  const { io, connection, tenant } = session;
  io.clientLog.denied(connection, tenant.name, 'publish', topic.name, () => ruleOf(session, view, topic));
}

/** Names the rule that denies a PUBLISH. */
function ruleOf(session: Session, { qos, retain }: PublishView, topic: Topic): string | undefined {
  const { connection, identity } = session;
  if (isReserved(session, topic)) return 'the topic is reserved for the broker';
  return connection.access.authorizer.explain?.(
    identity,
    finalNameOf(session, topic),
    'publish',
    qos,
    retain === 1,
  );
}

function deny(session: Session, view: PublishView, topic: Topic): void {
  logDenial(session, view, topic);
  session.io.counters.values[ACL_DENIALS + ACL_DENIAL.PUBLISH]! += 1;
  dropReceived(session, view, topic, 'not_authorized', () => ruleOf(session, view, topic));
  refusePublish(session, view, REASON.notAuthorized);
}

function refuseInvalid(
  session: Session,
  view: PublishView,
  topic: Topic | null,
  reason: 'topic_limit' | 'delay_invalid' | 'payload_format',
  causeOf?: () => string,
): void {
  const reasonCode = reason === 'payload_format' ? REASON.payloadFormatInvalid : REASON.topicNameInvalid;
  const name = topic?.name ?? view.buffer.toString('utf8', view.topicStart, view.topicEnd);
  session.io.clientLog.count(session.connection, 'message', reasonCode, DROP_TEXTS[reason], name, causeOf);
  dropReceived(session, view, topic, reason, causeOf);
  refusePublish(session, view, reasonCode);
}

/** Drops a PUBLISH that has not become a `Publication`. `topic` is null if it is unknown or exceeds the limits. */
export function dropReceived(
  session: Session,
  view: PublishView,
  topic: Topic | null,
  reason: DropReason,
  causeOf?: () => string | undefined,
): void {
  session.drops.count(reason, 1, session.identity);
  session.hooks.monitor?.publishRefused(session, view, topic, reason, causeOf);
}

/**
 * Refuses a PUBLISH. MQTT 5 clients get the reason code; for older ones the message is acknowledged and dropped
 * [MQTT-3.3.5-2].
 */
function refusePublish(session: Session, view: PublishView, reasonCode: number): void {
  session.connection.receivedDropped++;
  session.connection.unmeteredRefusals++;
  if (view.qos === 0) return;
  // An earlier attempt may have reached some sessions. Without the release they would miss the next message with this
  // id.
  const { storedQueue } = session;
  if (view.qos === 2 && view.dup === 1 && storedQueue !== null)
    releaseReceived(storedQueue, [view.packetId], () => undefined);
  submitRefusal(session, view, reasonCode, 0);
}

function submitRefusal(
  session: Session,
  view: PublishView,
  reasonCode: number,
  markAttachment: number,
): void {
  const publication = session.sessions.reusablePublication;
  fillRefused(publication, view, reasonCode);
  publication.markAttachment = markAttachment;
  if (session.submitRefused(publication)) session.sessions.replaceReusable();
}

export function receivePubrel(session: Session, packetId: number): void {
  const { inflightIn, storedQueue } = session;
  if (!inflightIn?.hasReceived(packetId))
    return session.sendAckInOrder(PUBCOMP, packetId, REASON.packetIdentifierNotFound);
  if (storedQueue === null) return session.onReleased(packetId);
  // If PUBCOMP were sent before the release is durable, the client could reuse the id, and that message could be lost.
  storedQueue.releaseLater(packetId);
}

/** Restores the QoS 2 packet ids that an earlier connection received and did not release, and their answers. */
export function restoreReceived(session: Session, { received, answers }: AttachReply): void {
  if (received.length === 0 && !answers?.length) return;
  session.inflightIn = new InflightIn();
  session.inflightIn.restore(received, answers);
}

function notifyPublished({ hooks, identity }: Session, view: PublishView, topic: Topic): void {
  const { buffer, payloadStart, payloadEnd, qos, retain } = view;
  const payload = buffer.subarray(payloadStart, payloadEnd);
  hooks.observer!.published?.(identity, topic.name, payload, qos, retain === 1);
}
