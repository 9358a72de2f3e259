import { WaitGroup } from '../../../common/base/wait-group.js';
import { OPTION } from '../../../common/contract/subscription.js';
import { type Effect, Handover, needsHandover } from '../delivery/handover.js';
import type { InboxQueue } from '../delivery/inbox-queue.js';
import type { Subscription } from '../message/subscription.js';
import { type Filter, groupOf, isOrdered, type RouteChange, wantsOf } from '../routing/local-routes.js';
import type { Session } from '../session/session.js';

/** Stores a change of subscriptions in the inbox of a persistent session. */
export type Store = (queue: InboxQueue, done: () => void) => void;

/** Puts the filters of one SUBSCRIBE or UNSUBSCRIBE into effect outside this thread: in the routes, and in the inbox. */
export class SubscriptionChange {
  /** Null for a transient session, which has nothing to store. */
  private readonly stored: {
    readonly queue: InboxQueue;
    readonly replaced: Map<string, Subscription | undefined>;
    /** The shared filters that had QoS 1 or 2. */
    readonly storedGroups: string[];
  } | null;

  constructor({ storedQueue: queue }: Session) {
    this.stored = queue && { queue, replaced: new Map(), storedGroups: [] };
  }

  /** Notes a filter's subscription before it is changed. */
  note(text: string, { kind }: Filter): void {
    const { stored } = this;
    if (stored === null || stored.replaced.has(text)) return;
    const old = stored.queue.session.subscriptions.get(text);
    if (kind !== 'shared') stored.replaced.set(text, old);
    else if (old !== undefined && old.qos > 0) stored.storedGroups.push(text);
  }

  /** The shard's index must have the change already. Calls `done` when the routes and the inbox have it too. */
  commit(addRoutes: Effect, store: Store, done: () => void): void {
    if (this.stored === null) return addRoutes(done);
    const { queue, replaced, storedGroups } = this.stored;
    const { subscriptions, connection } = queue.session;
    // The inbox stores nothing for a member at QoS 0, so it must first get what was routed while that member was away.
    const lowersGroup = storedGroups.some(text => subscriptions.get(text)?.qos === 0);
    if ((lowersGroup && connection.openSocket !== null) || needsHandover(queue.session, replaced))
      return new Handover(queue, replaced, next => store(queue, next)).run(addRoutes, done);
    const both = new WaitGroup(done);
    store(queue, both.add());
    addRoutes(both.add());
    both.close();
  }
}

/**
 * Adds this shard's route for a new subscription. For a replaced subscription, the change waits for the existing route.
 */
export function addShardRoute(
  change: RouteChange,
  { clientId, queue }: Session,
  filter: Filter,
  isNew: boolean,
  options: number,
): void {
  const wants = wantsOf(queue.isStored, options & OPTION.QOS);
  if (isNew) change.addSubscription(filter.filter, groupOf(filter), isOrdered(filter), wants, clientId);
  else change.resubscribe(filter.filter, groupOf(filter), isOrdered(filter), wants);
}
