import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import type { QueueOwner } from './session-queue.js';

/** Sends messages at QoS 0. They need no packet id, and are dropped instead of queued. */

export function deliverQos0(session: QueueOwner, publication: Publication, subscription: Subscription): void {
  const { connection } = session;
  if (connection.isFull && (!session.io.outbox.hurry(connection) || connection.isFull)) {
    dropQos0(session, publication);
    return;
  }
  const retain = subscription.retainAsPublished && publication.retain ? 1 : 0;
  session.write(publication, 0, 0, 0, retain, subscription.ids);
}

/** Sends a QoS 0 message that was held. It has been counted against the buffer already, so only a rate can drop it. */
export function sendHeldQos0(
  session: QueueOwner,
  publication: Publication,
  subscription: Subscription,
): void {
  if (session.connection.throttle?.holdsOutput) return dropQos0(session, publication);
  const retain = subscription.retainAsPublished && publication.retain ? 1 : 0;
  session.write(publication, 0, 0, 0, retain, subscription.ids);
}

function dropQos0({ drops, connection }: QueueOwner, publication: Publication): void {
  const isOverRate = connection.throttle?.holdsOutput === true;
  if (isOverRate) connection.account!.countRefusal();
  connection.sentDropped++;
  drops.drop(isOverRate ? 'rate_quota' : 'slow_consumer', publication, connection);
}
