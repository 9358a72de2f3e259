import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import type { QueueOwner } from './session-queue.js';

/** Sends a message at QoS 0. Behind a full output buffer it waits in the connection's overflow, or is dropped. */
export function deliverQos0(session: QueueOwner, publication: Publication, subscription: Subscription): void {
  const { connection } = session;
  const retain = subscription.retainAsPublished && publication.retain ? 1 : 0;
  if (!connection.isBehind || connection.catchUp())
    session.write(publication, 0, 0, 0, retain, subscription.ids);
  else if (!connection.keepQos0(publication, retain, subscription)) drop(session, publication, subscription);
  else if (publication.retain) session.onRetainedSent(publication, subscription.ids);
}

/** Sends a QoS 0 message that was held. It has been counted against the buffer already, so only a rate can drop it. */
export function sendHeldQos0(
  session: QueueOwner,
  publication: Publication,
  subscription: Subscription,
): void {
  if (session.connection.throttle?.holdsOutput) drop(session, publication, subscription);
  else sendQos0(session, publication, subscription);
}

function drop(session: QueueOwner, publication: Publication, { group }: Subscription): void {
  session.connection.dropQos0(publication);
  publication.misses++;
  if (group === null) session.onMissed(publication);
}

/** Sends a message for which the caller has found room. */
export function sendQos0(session: QueueOwner, publication: Publication, subscription: Subscription): void {
  const retain = subscription.retainAsPublished && publication.retain ? 1 : 0;
  session.write(publication, 0, 0, 0, retain, subscription.ids);
}
