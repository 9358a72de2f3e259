/** A session as the `Subscriber` to which messages are dispatched. message/subscriber.ts describes the functions. */

import { deliverQos0, joinLine } from '../delivery/join-line.js';
import { countDenied } from '../delivery/read-acl.js';
import type { Publication } from '../message/publication.js';
import type { SharedDelivery } from '../message/subscriber.js';
import { type Subscription, withoutNoLocal } from '../message/subscription.js';
import type { OrderedSession } from '../retained/output-order.js';

export function deliverTo(
  session: OrderedSession,
  publication: Publication,
  matched: Subscription,
  isOwn: boolean,
): boolean {
  const { qos, retain } = publication;
  let subscription = matched;
  if (isOwn) {
    session.conflated?.noteOwn(publication);
    if (retain) session.retainedFeed?.seen.noteOwn(publication);
    if (subscription.noLocal) {
      session.connection.owed?.settle(publication.topic!.name);
      publication.misses++; // [MQTT-3.8.3-3]
      return true;
    }
    if (subscription.parts !== null) subscription = withoutNoLocal(subscription);
  } else if (qos > 0 && session.queue.takeForHandover(publication, subscription)) return true;
  const effective = qos < subscription.qos ? qos : subscription.qos;
  // A persistent session gets QoS 1 and 2 from its inbox.
  if (effective > 0 && session.queue.isStored) return true;
  if (publication.origin !== null && isStoredByTap(session, publication)) return true;
  if (session.queue.qos0Paths?.take(publication, subscription)) return true;
  if (effective === 0 && session.conflated?.take(publication, isOwn)) return true;
  if (effective > 0 && !retain) session.conflated?.onQueued(publication, subscription);
  return joinLine(session, publication, subscription, effective);
}

/** Only a bridge to another broker needs this check. A receiver inside the broker drops such a copy itself. */
function isStoredByTap(
  { connection, dispatcher, clientId }: OrderedSession,
  publication: Publication,
): boolean {
  const { bridge } = connection.socket;
  return (
    bridge !== undefined &&
    bridge.receiver === undefined &&
    dispatcher.taps.hasStoredFor(clientId, publication)
  );
}

export function deliverBatchTo(
  session: OrderedSession & { writeBatch(batch: Publication, ids: readonly number[] | null): boolean },
  batch: Publication,
  subscription: Subscription,
  isOwn: boolean,
): boolean {
  if (isOwn || session.outputOrder !== null || session.queue.qos0Paths?.isMoving) return false;
  if (session.connection.owed !== null || (batch.qos === 0 && session.conflated?.isBehind)) return false;
  if (batch.retain && (batch.qos === 0 || session.retainedFeed !== null)) return false;
  if (batch.qos > 0) return subscription.qos > 0 && session.queue.offerBatch(batch, subscription);
  // A tap may have stored the messages for a bridge.
  if (batch.origin !== null && session.connection.socket.bridge !== undefined) return false;
  return session.writeBatch(batch, subscription.ids);
}

export function deliverSharedTo(
  session: OrderedSession,
  publication: Publication,
  member: Subscription,
): SharedDelivery {
  const { readAcl } = session;
  const effective = Math.min(publication.qos, member.qos);
  // A queue's member may lack rights, and a node that does not know the queue sends it messages all the same.
  if (readAcl?.extentOf(member.filter) === 'some' && !readAcl.allows(member, publication.topic!.name))
    countDenied(session, publication);
  else if (effective === 0) {
    if (!session.queue.qos0Paths?.take(publication, member)) deliverQos0(session, publication, member);
  } else if (session.queue.isStored) return 'store';
  else if (publication.count > 1) return session.queue.offerBatch(publication, member) ? 'done' : 'singly';
  else if (!session.queue.offer(publication, member, effective)) return 'full';
  return 'done';
}
