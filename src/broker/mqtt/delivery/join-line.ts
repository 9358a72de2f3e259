/** The ways in which a message joins its session's line (connection/line.ts). Each sends it at once if nothing waits. */
import type { Move } from '../connection/line.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import type { QueueOwner } from './session-queue.js';

/** Adds a live message of an ordinary subscription. Returns false if a full queue has dropped it. */
export function joinLine(
  session: QueueOwner,
  publication: Publication,
  to: Subscription,
  qos: number,
): boolean {
  const isHeld = session.outputOrder?.holds.take(publication, to, qos) === true;
  if (publication.retain) session.retainedFeed?.seen.note(publication, to.ids, 0, isHeld);
  if (qos > 0) return session.queue.offer(publication, to, qos);
  if (isHeld) session.connection.openLine().add('held', publication, retainOf(publication, to), to);
  else deliverQos0(session, publication, to);
  return true;
}

/** Holds a live copy at QoS 0 while its path changes. Returns false if the thread has no memory for it. */
export function holdForMove(
  { connection, io, tenant }: QueueOwner,
  publication: Publication,
  move: Move,
): boolean {
  if (!io.heldMemory.admits(publication.costBytes, tenant.name)) return false;
  connection.openLine().add('held', publication, retainOf(publication, move.to), move.to, move);
  return true;
}

/** Adds a live message at QoS 0 that passes any hold. Behind a full output buffer it may be dropped. */
export function deliverQos0(session: QueueOwner, publication: Publication, to: Subscription): void {
  const { connection } = session;
  const retain = retainOf(publication, to);
  if (!connection.isBehind || connection.catchUp()) session.write(publication, 0, 0, 0, retain, to.ids);
  else if (!connection.keepQos0(publication, retain, to)) {
    connection.dropQos0(publication);
    publication.misses++;
    if (to.group === null) session.onMissed(publication);
  }
}

/** Adds a message at QoS 0 whose sender has waited for its turn. It passes any hold, and is not dropped. */
export function sendPaced(
  session: QueueOwner,
  publication: Publication,
  to: Subscription,
  retain = retainOf(publication, to),
): void {
  const { line } = session.connection;
  if (line?.isDue) line.add('paced', publication, retain, to);
  else session.write(publication, 0, 0, 0, retain, to.ids);
}

export function retainOf({ retain }: Publication, { retainAsPublished }: Subscription): number {
  return retainAsPublished && retain ? 1 : 0;
}
