import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import { deliverQos0 } from './qos0.js';
import type { QueueOwner } from './session-queue.js';

/**
 * Appends a live message of an ordinary subscription to its session's line (retained/owed-topics.ts), which sends it at once
 * if nothing waits. Returns false if a full queue has dropped it.
 */
export function joinLine(
  session: QueueOwner,
  publication: Publication,
  to: Subscription,
  qos: number,
): boolean {
  const isHeld = session.outputOrder?.held.take(publication, to, qos);
  if (publication.retain) session.retainedFeed?.seen.note(publication, to.ids, 0, isHeld);
  if (isHeld) return true;
  if (qos > 0) return session.queue.offer(publication, to, qos);
  deliverQos0(session, publication, to);
  return true;
}
