import { REPAIR } from '../../../common/contract/queue-repair.js';
import { reportRepair } from '../delivery/inbox-requests.js';
import type { OrderedSession } from './output-order.js';
import { RetainedFeed } from './retained-feed.js';

const repairs = new WeakMap<OrderedSession, QueueRepair>();

/**
 * Has the retained messages of a persistent session looked up again, because its full queue has dropped a message with
 * RETAIN (contract/queue-repair.ts). It begins when the session has room. The object exists only while something is owed.
 */
export class QueueRepair {
  private readonly session: OrderedSession;
  private isDue = true;

  private constructor(session: OrderedSession) {
    this.session = session;
    session.turns.atNextTick(this.tick);
  }

  static request(session: OrderedSession): void {
    repairs.getOrInsertComputed(session, () => new QueueRepair(session)).isDue = true;
  }

  private readonly tick = (): void => {
    const { session } = this;
    if (session.ended) return;
    const queue = session.storedQueue!;
    if (!this.isDue && session.retainedFeed === null) {
      repairs.delete(session);
      return reportRepair(queue, REPAIR.NONE, null);
    }
    session.turns.atNextTick(this.tick);
    const hasRoom = queue.canSendNow(1) && session.outputOrder === null;
    if (this.isDue && hasRoom && session.retainedFeed?.hasLookups !== true) {
      this.isDue = false;
      (session.retainedFeed ??= new RetainedFeed(session)).repair(() => (this.isDue = true));
    } else session.retainedFeed?.pump();
  };
}
