/** A session as the `Subscriber` to which messages are dispatched. message/subscriber.ts describes the functions. */

import { burstCapacity, deliverOrQueue, deliverQos0, sendBurst } from '../delivery/memory-queue.js';
import { countDenied } from '../delivery/read-acl.js';
import type { Publication } from '../message/publication.js';
import type { SharedDelivery } from '../message/subscriber.js';
import { type Subscription, withoutNoLocal } from '../message/subscription.js';
import type { Session } from './session.js';

export function deliverTo(
  session: Session,
  publication: Publication,
  matched: Subscription,
  isOwn: boolean,
): boolean {
  const { qos, retain } = publication;
  let subscription = matched;
  if (isOwn) {
    if (retain) session.retainedFeed?.seen.noteOwn(publication);
    if (subscription.noLocal) return true; // [MQTT-3.8.3-3]
    if (subscription.parts !== null) subscription = withoutNoLocal(subscription);
  } else if (qos > 0 && session.handover?.take(publication, subscription)) return true;
  const effective = qos < subscription.qos ? qos : subscription.qos;
  // A persistent session gets QoS 1 and 2 from its inbox.
  if (effective > 0 && session.inboxConsumer !== null) return true;
  if (retain) session.retainedFeed?.seen.note(publication, subscription.ids);
  if (session.outputOrder?.held.take(publication, subscription, effective)) return true;
  if (effective > 0) return deliverOrQueue(session, publication, subscription, effective);
  deliverQos0(session, publication, subscription);
  return true;
}

export function deliverBurstTo(
  session: Session,
  burst: Publication,
  subscription: Subscription,
  isOwn: boolean,
): boolean {
  if (burst.qos === 0)
    return !isOwn && session.outputOrder === null && session.writeBurst(burst, subscription.ids);
  if (burstCapacity(session, burst, subscription) < burst.count || isOwn) return false;
  sendBurst(session, burst);
  return true;
}

export function deliverSharedTo(
  session: Session,
  publication: Publication,
  member: Subscription,
): SharedDelivery {
  const { readAcl } = session;
  const effective = Math.min(publication.qos, member.qos);
  // A queue's member may lack rights, and a node that does not know the queue sends it messages all the same.
  if (readAcl?.extentOf(member.filter) === 'some' && !readAcl.allows(member, publication.topic!.name))
    countDenied(session, publication);
  else if (effective === 0) deliverQos0(session, publication, member);
  else if (session.inboxConsumer !== null) return 'store';
  else if (!deliverOrQueue(session, publication, member, effective)) return 'full';
  return 'done';
}
