import { parseFilter } from '../../../common/topic/topic.js';
import { SUBACK, type SubscribePacket, type SubscriptionRequest } from '../../codec/codec.js';
import { encodeSuback } from '../../codec/encoder.js';
import { AMOUNT } from '../../tenants/tenants.js';
import type { Session } from '../session/session.js';
import { attach, detach, mayFindRetained } from './attach.js';
import { respond } from './control.js';
import { flagsOf, pruneDecisions, unsupported } from './grant.js';
import { isForQueue } from './queue-subscriptions.js';

const NOT_AT_ONCE = -1;

/**
 * Handles the usual SUBSCRIBE of a standalone node without the objects that order a step among its client's messages.
 * That is a packet with new, ordinary filters that are all granted, and for which nothing has to be stored, asked or
 * looked up. For any other packet it changes nothing and returns false, and `Subscribing` must handle it.
 */
export function subscribeAtOnce(session: Session, packet: SubscribePacket): boolean {
  if (!needsNoStep(session, packet)) return false;
  const { turns, connection } = session;
  const { subscriptions, subscriptionId, packetId } = packet;
  const codes = new Array<number>(subscriptions.length);
  pruneDecisions(session);
  for (let index = 0; index < subscriptions.length; index++) {
    codes[index] = grant(session, subscriptions[index]!, subscriptionId);
    if (codes[index] !== NOT_AT_ONCE) continue;
    for (const { filter } of subscriptions.slice(0, index)) detach(session, filter);
    return false;
  }
  respond(session, SUBACK, encodeSuback(connection.version, packetId, codes, connection.packetBytesMax));
  turns.endTurn();
  return true;
}

function needsNoStep(session: Session, { subscriptions, subscriptionId }: SubscribePacket): boolean {
  const { io, hooks, connection } = session;
  const { limits, features } = connection.policy;
  const isIdle = session.pendingCount === 0 && session.outputOrder === null && session.retainedFeed === null;
  const isWatched = hooks.observer?.subscribed !== undefined || hooks.monitor !== null;
  return (
    isIdle &&
    !isWatched &&
    !session.queue.isStored &&
    !connection.access.hasAsyncAcl &&
    subscriptions.length <= io.limits.filtersPerSubscribeMax &&
    subscriptions.length + session.subscriptions.size <= limits.subscriptionsPerSessionMax &&
    (subscriptionId === 0 || features.subscriptionIdentifiers)
  );
}

/** Puts a subscription into effect, and returns its QoS. */
function grant(session: Session, request: SubscriptionRequest, id: number): number {
  const { connection, router, tenant, identity } = session;
  const { limits, topicLimits, features } = connection.policy;
  const text = request.filter;
  const filter = parseFilter(text, topicLimits);
  const qos = Math.min(request.qos, limits.qosMax);
  if (
    filter.kind !== 'plain' ||
    isForQueue(text) ||
    unsupported(features, filter) !== 0 ||
    router.routes.registers(tenant, text) ||
    mayFindRetained(session, text) ||
    session.subscriptions.get(text) !== undefined ||
    !connection.account!.hasCapacityFor(AMOUNT.SUBSCRIPTIONS) ||
    !connection.access.authorizer.maySubscribe(identity, text, qos)
  )
    return NOT_AT_ONCE;
  attach(session, text, filter, qos | flagsOf(session, request, filter, id), id);
  // Another thread may have retained a message just before it could see the subscription.
  if (!mayFindRetained(session, text)) return qos;
  detach(session, text);
  return NOT_AT_ONCE;
}
