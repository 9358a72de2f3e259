import type { DropBound } from '../dispatch/drop-log.js';
import type { Publication } from '../message/publication.js';
import type { Session } from '../session/session.js';

/** Counts and reports a message that the queue of a transient session has dropped. */
export function countQueueDrop(session: Session, publication: Publication, bound: DropBound): void {
  const { drops, connection } = session;
  connection.queueDropped++;
  session.dispatcher.dropLog.queueFull(session.tenant.name, session.clientId, bound);
  drops.drop('queue_full', publication, connection);
}
