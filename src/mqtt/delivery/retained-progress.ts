import { OPTION, type RetainedCursor } from '../../contract/subscription.js';
import type { Subscription } from '../message/subscription.js';
import { type Attachment, exchangeCursors, unmarkSubscriptions } from './inbox-requests.js';

/** The queue that has a `RetainedProgress` while there is something to record. */
interface Holder extends Attachment {
  retainedProgress: RetainedProgress | null;
}

/** The progress that one page of retained messages makes. */
export interface PageProgress {
  /** The subscriptions that have no further retained messages. */
  readonly finished: readonly Subscription[];
  /** The subscription that has more, and the position at which its lookup continues. */
  readonly next: { readonly subscription: Subscription; readonly cursor: Buffer } | undefined;
}

/**
 * Records in a stored session how far its retained messages have been queued, so that the next connection can continue.
 *
 * A subscription is stored with `OPTION.AWAITS_RETAINED`. Its cursor moves when the queue has a page, and the subscription
 * is stored again without the mark when the queue has the last one. A connection records all that before it detaches. After
 * the death of its node, the next connection may repeat one page.
 */
export class RetainedProgress {
  private readonly queue: Holder;
  /** The stored subscriptions that have the mark, by filter. */
  private readonly marked = new Map<string, Subscription>();
  /** The subscriptions whose mark is about to be removed. */
  private readonly finished = new Set<Subscription>();
  private isInserting = false;
  private continueDetach: (() => void) | null = null;

  constructor(queue: Holder) {
    this.queue = queue;
  }

  /** Takes a subscription that the store has with the mark. */
  add(subscription: Subscription): void {
    this.marked.set(subscription.filter, subscription);
  }

  isUnfinished(filter: string): boolean {
    const subscription = this.marked.get(filter);
    return subscription !== undefined && !this.finished.has(subscription);
  }

  /** Forgets a subscription that the client has replaced or removed, which must not be stored again. */
  forget(filter: string): void {
    this.finished.delete(this.marked.get(filter)!);
    this.marked.delete(filter);
    this.releaseIfDone();
  }

  onInserting(): void {
    this.isInserting = true;
  }

  /** Records a page that the queue has. Without `page`, some message is missing, so the next connection must repeat it. */
  onInserted(page: PageProgress | undefined): void {
    this.isInserting = false;
    if (page === undefined) {
      for (const [filter, one] of this.marked) if (!this.finished.has(one)) this.marked.delete(filter);
    } else this.note(page);
    this.flush();
    const { continueDetach } = this;
    this.continueDetach = null;
    continueDetach?.();
  }

  /** Records a page that needed no insert. That can wait a moment, so that it delays no request of the client. */
  onSkipped(page: PageProgress): void {
    const wasEmpty = this.finished.size === 0;
    this.note(page);
    if (wasEmpty && this.finished.size > 0) this.queue.session.turns.atNextTick(() => this.flush());
  }

  private note({ finished, next }: PageProgress): void {
    const isMarked = (subscription: Subscription) => this.marked.get(subscription.filter) === subscription;
    for (const subscription of finished) if (isMarked(subscription)) this.finished.add(subscription);
    if (next === undefined || !isMarked(next.subscription)) return;
    const cursor: RetainedCursor = { filter: next.subscription.filter, cursor: next.cursor };
    exchangeCursors(this.queue, [cursor], null);
  }

  /** Returns true if a detach must wait for a page, and calls `detach` later. */
  defers(detach: () => void): boolean {
    if (this.isInserting) this.continueDetach = detach;
    else this.flush();
    return this.isInserting;
  }

  private flush(): void {
    const subscriptions = Array.from(this.finished, ({ filter, options, hasOwnCopy, ids }) => ({
      filter,
      options: options | (hasOwnCopy ? OPTION.OWN_COPY : 0),
      subscriptionId: ids?.[0] ?? 0,
    }));
    this.finished.clear();
    for (const { filter } of subscriptions) this.marked.delete(filter);
    if (subscriptions.length > 0) unmarkSubscriptions(this.queue, subscriptions);
    this.releaseIfDone();
  }

  private releaseIfDone(): void {
    const { queue } = this;
    if (this.marked.size === 0 && !this.isInserting && queue.retainedProgress === this)
      queue.retainedProgress = null;
  }
}
