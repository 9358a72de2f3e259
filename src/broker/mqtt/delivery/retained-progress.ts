import { NO_BYTES } from '../../../common/base/bytes.js';
import { OPTION } from '../../../common/contract/subscription.js';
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

/** The lookup of a filter that is stored with the mark. */
interface Lookup {
  /** The subscription that has started the lookup. Another may have replaced it, and inherited the lookup. */
  readonly origin: Subscription;
  /** The filter's subscription, once the store has it. Nothing is recorded before, because its write would undo that. */
  stored: Subscription | null;
  cursor: Buffer;
  isFinished: boolean;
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
  private readonly lookups = new Map<string, Lookup>();
  /** The filters whose mark is about to be removed. */
  private readonly finished = new Set<string>();
  private isInserting = false;
  private continueDetach: (() => void) | null = null;

  constructor(queue: Holder) {
    this.queue = queue;
  }

  /** Takes a subscription that has the mark and starts a lookup. `onStored` must follow. */
  begin(origin: Subscription): void {
    this.lookups.set(origin.filter, { origin, stored: null, cursor: NO_BYTES, isFinished: false });
  }

  /** Keeps an unfinished lookup for the subscription that replaces its own, and returns false if there is none. */
  pass(filter: string): boolean {
    const lookup = this.lookups.get(filter);
    if (lookup === undefined || lookup.isFinished) return false;
    lookup.stored = null;
    return true;
  }

  /** Takes a subscription that the store has with the mark. Writing it has deleted the cursor. */
  onStored(subscription: Subscription): void {
    const lookup = this.lookups.get(subscription.filter);
    if (lookup === undefined) return;
    lookup.stored = subscription;
    this.record(lookup);
    this.flush();
  }

  /** Takes the cursor that an earlier connection has stored. */
  onResumed(origin: Subscription, cursor: Buffer): void {
    const lookup = this.lookupOf(origin);
    if (lookup !== undefined) lookup.cursor = cursor;
  }

  /** Forgets a subscription that the client has replaced or removed, which must not be stored again. */
  forget(filter: string): void {
    this.finished.delete(filter);
    this.lookups.delete(filter);
    this.releaseIfDone();
  }

  onInserting(): void {
    this.isInserting = true;
  }

  /** Records a page that the queue has. Without `page`, some message is missing, so the next connection must repeat it. */
  onInserted(page: PageProgress | undefined): void {
    this.isInserting = false;
    if (page === undefined) {
      for (const [filter, { isFinished }] of this.lookups) if (!isFinished) this.lookups.delete(filter);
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
    for (const origin of finished) {
      const lookup = this.lookupOf(origin);
      if (lookup === undefined) continue;
      lookup.isFinished = true;
      this.record(lookup);
    }
    const lookup = next && this.lookupOf(next.subscription);
    if (lookup === undefined) return;
    lookup.cursor = next!.cursor;
    this.record(lookup);
  }

  private lookupOf(origin: Subscription): Lookup | undefined {
    const lookup = this.lookups.get(origin.filter);
    return lookup?.origin === origin ? lookup : undefined;
  }

  private record({ origin: { filter }, stored, cursor, isFinished }: Lookup): void {
    if (stored === null) return;
    if (isFinished) this.finished.add(filter);
    else if (cursor.length > 0) exchangeCursors(this.queue, [{ filter, cursor }], null);
  }

  /** Returns true if a detach must wait for a page, and calls `detach` later. */
  defers(detach: () => void): boolean {
    if (this.isInserting) this.continueDetach = detach;
    else this.flush();
    return this.isInserting;
  }

  private flush(): void {
    const subscriptions = Array.from(this.finished, filter => {
      const { options, hasOwnCopy, ids } = this.lookups.get(filter)!.stored!;
      this.lookups.delete(filter);
      return { filter, options: options | (hasOwnCopy ? OPTION.OWN_COPY : 0), subscriptionId: ids?.[0] ?? 0 };
    });
    this.finished.clear();
    if (subscriptions.length > 0) unmarkSubscriptions(this.queue, subscriptions);
    this.releaseIfDone();
  }

  private releaseIfDone(): void {
    const { queue } = this;
    if (this.lookups.size === 0 && !this.isInserting && queue.retainedProgress === this)
      queue.retainedProgress = null;
  }
}
