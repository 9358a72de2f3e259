import type { DropBound } from '../dispatch/drop-log.js';
import type { QueuedMessage } from './send-queue.js';
import type { QueueOwner } from './session-queue.js';

/** Counts and reports a message that the queue of a transient session has dropped. */
export function countQueueDrop(
  session: QueueOwner,
  { publication, subscription, isLookedUp }: QueuedMessage,
  bound: DropBound,
): void {
  const { drops, connection } = session;
  connection.queueDropped++;
  session.dispatcher.dropLog.queueFull(session.tenant.name, session.clientId, bound);
  drops.drop('queue_full', publication, connection);
  session.hooks.deliveries?.unsent(session.queue, publication, 0);
  if (subscription.group === null) session.onMissed(publication, isLookedUp ? subscription : undefined);
}
