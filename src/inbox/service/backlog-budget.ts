import type { Allowance, InboxLimits } from '../state/queue.js';
import type { Session } from '../state/session.js';

/** Sessions whose clients have stopped reading may grow until this share of the budget is used. */
const STALLED_SHARE = 1 / 2;

/**
 * Divides `limits.connectedQueuesBytesMax` among the attached sessions that are above the queue limits. Replicas see
 * different totals, so each gateway decides from its own, and its decision travels in the LIMITS command.
 *
 * `backlogged` holds these sessions, and loses those that no longer belong there. It is undefined if the store has no
 * replica of some range. The totals are then unknown, so only clients that read get more, up to `queueBytesMax`.
 */
export function allowanceOf(limits: InboxLimits, backlogged: Set<Session> | undefined): Allowance {
  const { connectedQueuesBytesMax: budget = 0, queueMessagesMax, queueBytesMax } = limits;
  if (backlogged === undefined) return { readingBytes: Math.min(budget, queueBytesMax), stalledBytes: 0 };
  let [totalBytes, readingBytes, readers] = [0, 0, 0];
  for (const session of backlogged) {
    const isSmall = session.queueMessages * 2 < queueMessagesMax && session.queueBytes * 2 < queueBytesMax;
    if (isSmall || !session.isAttached || !session.isCached) {
      backlogged.delete(session);
      continue;
    }
    totalBytes += session.queueBytes;
    if (session.isStalled) continue;
    readingBytes += session.queueBytes;
    readers++;
  }
  return {
    readingBytes: readingBytes < budget ? budget : Math.floor(budget / Math.max(1, readers)),
    stalledBytes: totalBytes < budget * STALLED_SHARE ? Math.floor(budget * STALLED_SHARE) : 0,
  };
}
