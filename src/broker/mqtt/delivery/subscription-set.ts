import { matches } from '../../../common/topic/topic.js';
import type { Subscription } from '../message/subscription.js';

const FEW_MAX = 8; // @tiny 1 2

/**
 * A session's subscriptions by filter. Up to FEW_MAX are kept in a list that is searched linearly, because most
 * sessions have few, and a million idle sessions must not hold a million hash tables.
 */
export class SubscriptionSet {
  private few: readonly Subscription[] = NONE;
  private many: Map<string, Subscription> | null = null;
  /** The same subscriptions by the part of their filters before the first wildcard. It is built when a topic is matched. */
  private byPrefix: Map<string, Subscription[]> | null = null;
  /** The number of subscriptions with QoS 0. */
  qos0Count = 0;

  get size(): number {
    return this.many === null ? this.few.length : this.many.size;
  }

  get(filter: string): Subscription | undefined {
    if (this.many !== null) return this.many.get(filter);
    for (const subscription of this.few) if (subscription.filter === filter) return subscription;
    return undefined;
  }

  /** Adds a subscription, replacing any that has the same filter. */
  set(subscription: Subscription): void {
    const { filter, qos } = subscription;
    this.byPrefix = null;
    this.qos0Count += Number(qos === 0) - Number(this.get(filter)?.qos === 0);
    if (this.many !== null) {
      this.many.set(filter, subscription);
      return;
    }
    // `concat` allocates the exact length, whereas `push` and spreading allocate seventeen elements.
    this.few = this.few.filter(other => other.filter !== filter).concat(subscription);
    if (this.few.length <= FEW_MAX) return;
    this.many = new Map(this.few.map(other => [other.filter, other]));
    this.few = NONE;
  }

  delete(filter: string): void {
    this.byPrefix = null;
    if (this.get(filter)?.qos === 0) this.qos0Count--;
    if (this.many !== null) this.many.delete(filter);
    else this.few = this.few.filter(other => other.filter !== filter);
  }

  where(holds: (subscription: Subscription) => boolean): Subscription[] {
    const found: Subscription[] = [];
    for (const subscription of this.many?.values() ?? this.few)
      if (holds(subscription)) found.push(subscription);
    return found;
  }

  /** Returns the subscriptions that match a topic. A viewer may have thousands, so only those with a fitting prefix are compared. */
  matching(topic: string): Subscription[] {
    const isMatch = (one: Subscription) => matches(topicFilterOf(one), topic);
    if (this.many === null) return this.few.filter(isMatch);
    const byPrefix = (this.byPrefix ??= Map.groupBy(this.many.values(), one =>
      topicFilterOf(one).replace(FROM_WILDCARD, ''),
    ));
    const found = byPrefix.get(topic)?.filter(isMatch) ?? [];
    for (let end = 0; end >= 0 && end < topic.length; end = topic.indexOf('/', end + 1))
      for (const one of byPrefix.get(topic.slice(0, end)) ?? NONE) if (isMatch(one)) found.push(one);
    return found;
  }

  /** Returns a copy of the filters, so that the caller may delete subscriptions while iterating. */
  filters(): string[] {
    return this.many === null ? this.few.map(({ filter }) => filter) : [...this.many.keys()];
  }
}

const NONE: readonly Subscription[] = [];
const FROM_WILDCARD = /\/?[+#].*/s;

const topicFilterOf = ({ filter, group }: Subscription): string => group?.filter ?? filter;
