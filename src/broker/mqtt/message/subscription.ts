import { OPTION } from '../../../common/contract/subscription.js';
import type { LocalGroup } from './local-group.js';
import { NONE } from './receivers.js';
import type { Subscriber } from './subscriber.js';

/** One filter of a connected session or, if `parts` is set, several of its filters that match the same topic. */
export class Subscription {
  readonly subscriber: Subscriber;
  /** The filter as the client sent it, including any `$share/group/` prefix. */
  readonly filter: string;
  readonly qos: number;
  readonly noLocal: boolean;
  readonly retainAsPublished: boolean;
  /** True if the subscription is never merged with others (`OPTION.OWN_COPY`). */
  readonly hasOwnCopy: boolean;
  /** True if the client has never asked for its retained messages (`OPTION.DECLINES_RETAINED`). */
  readonly declinesRetained: boolean;
  /** Subscription identifiers, ascending by subscription; null when there are none. */
  readonly ids: readonly number[] | null;
  readonly group: LocalGroup | null;
  readonly parts: readonly Subscription[] | null;

  constructor(
    subscriber: Subscriber,
    filter: string,
    options: number,
    ids: readonly number[] | null,
    group: LocalGroup | null,
    parts: readonly Subscription[] | null,
  ) {
    this.subscriber = subscriber;
    this.filter = filter;
    this.qos = options & OPTION.QOS;
    this.noLocal = (options & OPTION.NO_LOCAL) !== 0;
    this.retainAsPublished = (options & OPTION.RETAIN_AS_PUBLISHED) !== 0;
    this.hasOwnCopy = (options & OPTION.OWN_COPY) !== 0;
    this.declinesRetained = (options & OPTION.RETAIN_HANDLING) === OPTION.DECLINES_RETAINED;
    this.ids = ids;
    this.group = group;
    this.parts = parts;
  }

  copy(): Subscription {
    const options =
      this.options |
      (this.hasOwnCopy ? OPTION.OWN_COPY : 0) |
      (this.declinesRetained ? OPTION.DECLINES_RETAINED : 0);
    return new Subscription(this.subscriber, this.filter, options, this.ids, this.group, this.parts);
  }

  /** Returns the options byte in the format of SUBSCRIBE, without Retain Handling. */
  get options(): number {
    return this.qos | (this.noLocal ? 4 : 0) | (this.retainAsPublished ? 8 : 0);
  }
}

/**
 * Merges the subscriptions of one session that match the same message. The result has the highest QoS and all
 * identifiers [MQTT-3.3.4-2], [MQTT-3.3.4-4]. It has No Local only if all of them do.
 */
export function merge(parts: readonly Subscription[]): Subscription {
  let qos = 0;
  let noLocal = 4;
  let retainAsPublished = 0;
  const ids: number[] = [];
  for (const part of parts) {
    if (part.qos > qos) qos = part.qos;
    if (!part.noLocal) noLocal = 0;
    if (part.retainAsPublished) retainAsPublished = 8;
    if (part.ids !== null) ids.push(...part.ids);
  }
  const options = qos | noLocal | retainAsPublished;
  return new Subscription(parts[0]!.subscriber, '', options, ids.length > 0 ? ids : null, null, parts);
}

/** Returns the part of a merged subscription that delivers the subscriber's own messages. */
export function withoutNoLocal(subscription: Subscription): Subscription {
  const parts = subscription.parts!.filter(part => !part.noLocal);
  return parts.length === subscription.parts!.length ? subscription : merge(parts);
}

/** This shard's ordinary subscriptions that match a topic. Its owner may empty a list that is outdated. */
export class SubscriberList {
  subscriptions: readonly Subscription[];
  /** The sessions of this shard that subscribe to the topic and may not read it. */
  deniedReaders = 0;
  /** The denied readers that would not get QoS 1 and 2 from an inbox. */
  deniedLiveReaders = 0;

  constructor(subscriptions: readonly Subscription[]) {
    this.subscriptions = subscriptions;
  }
}

export const NOBODY = new SubscriberList(NONE);
