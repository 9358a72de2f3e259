import type { Allowance, InboxLimits } from '../state/queue.js';
import type { Session } from '../state/session.js';

/** Sessions whose clients have stopped reading may grow until this share of the budget is used. */
const STALLED_SHARE = 1 / 2;
/** Sessions that seem to read may exceed the budget this long, because it takes two seconds to recognise a stalled one. */
export const GRACE_MS = 3000;

/**
 * Divides `limits.connectedQueuesBytesMax` among the attached sessions that are above the queue limits. Replicas see
 * different totals, so each gateway decides from its own, and its decision travels in the LIMITS command.
 */
export class BacklogBudget {
  /** The last time at which the sessions that read were within the budget. */
  private withinAtMs = 0;

  /** Returns the allowance for the sessions in `backlogged`, and removes those that no longer belong there. */
  allowanceFor(limits: InboxLimits, backlogged: Set<Session>, nowMs: number): Allowance {
    const { connectedQueuesBytesMax: budget = 0, queueMessagesMax, queueBytesMax } = limits;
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
    if (readingBytes <= budget) this.withinAtMs = nowMs;
    return {
      readingBytes: nowMs - this.withinAtMs < GRACE_MS ? budget : Math.ceil(budget / readers),
      stalledBytes: totalBytes < budget * STALLED_SHARE ? Math.floor(budget * STALLED_SHARE) : 0,
    };
  }
}

/** Returns the allowance of a gateway that does not know the totals: only clients that read get more, by bytes alone. */
export function cautiousAllowance({ connectedQueuesBytesMax = 0, queueBytesMax }: InboxLimits): Allowance {
  return { readingBytes: Math.min(connectedQueuesBytesMax, queueBytesMax), stalledBytes: 0 };
}
