import { DROP, DROPS } from '../../base/metrics.js';
import type { DropBound } from '../dispatch/drop-log.js';
import type { Publication } from '../message/publication.js';
import type { Session } from '../session/session.js';

/** Counts and reports a message that the queue of a transient session has dropped. */
export function countQueueDrop(session: Session, publication: Publication, bound: DropBound): void {
  const { shard, connection } = session;
  shard.counters.values[DROPS + DROP.QUEUE_FULL]! += 1;
  connection.queueDropped++;
  session.router.dropLog?.queueFull(session.tenant.name, session.clientId, bound);
  shard.monitor?.droppedFor(connection, publication, 'queue_full');
}
