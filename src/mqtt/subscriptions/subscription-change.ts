import { WaitGroup } from '../../base/wait-group.js';
import { type Effect, Handover, needsHandover } from '../delivery/handover.js';
import type { InboxQueue } from '../delivery/inbox-queue.js';
import type { Subscription } from '../message/subscription.js';
import { type Filter, groupOf, isOrdered, type RouteChange } from '../routing/local-routes.js';
import type { Session } from '../session/session.js';

/** Stores a change of subscriptions in the inbox of a persistent session. */
export type Store = (queue: InboxQueue, done: () => void) => void;

/** Puts the filters of one SUBSCRIBE or UNSUBSCRIBE into effect outside this thread: in the routes, and in the inbox. */
export class SubscriptionChange {
  /** Null for a transient session, which has nothing to store. */
  private readonly stored: {
    readonly queue: InboxQueue;
    readonly replaced: Map<string, Subscription | undefined>;
  } | null;

  constructor({ storedQueue: queue }: Session) {
    this.stored = queue && { queue, replaced: new Map() };
  }

  /** Notes a filter's subscription before it is changed. Only ordinary subscriptions matter. */
  note(text: string, { kind }: Filter): void {
    const { stored } = this;
    if (stored !== null && kind !== 'shared' && !stored.replaced.has(text))
      stored.replaced.set(text, stored.queue.session.subscriptions.get(text));
  }

  /** The shard's index must have the change already. Calls `done` when the routes and the inbox have it too. */
  commit(addRoutes: Effect, store: Store, done: () => void): void {
    if (this.stored === null) return addRoutes(done);
    const { queue, replaced } = this.stored;
    if (needsHandover(queue.session, replaced))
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
export function addShardRoute(change: RouteChange, filter: Filter, isNew: boolean, wants: number): void {
  if (isNew) change.addSubscription(filter.filter, groupOf(filter), isOrdered(filter), wants);
  else change.resubscribe(filter.filter, groupOf(filter), isOrdered(filter), wants);
}
