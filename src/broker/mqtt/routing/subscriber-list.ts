import { merge, SubscriberList, type Subscription } from '../message/subscription.js';
import type { Topic } from '../message/topic.js';

/** Comparing all pairs of this many subscriptions is faster than a map. */
const FEW_MAX = 16; // @tiny 1 2

/** Returns the list for a topic, given all subscriptions that match it. */
export function subscriberListOf(topic: Topic, matched: readonly Subscription[]): SubscriberList {
  const list = withoutDeniedReaders(topic, matched);
  list.subscriptions = onePerCopy(list.subscriptions);
  return list;
}

/**
 * Returns the subscriptions that may deliver a topic which they match. The list says how many sessions miss its
 * messages, so that counting them costs one addition per message or batch.
 */
function withoutDeniedReaders(topic: Topic, matched: readonly Subscription[]): SubscriberList {
  const readable = matched.filter(one => one.subscriber.readAcl?.allows(one, topic.name) !== false);
  const list = new SubscriberList(readable);
  if (readable.length === matched.length) return list;
  const denied = new Map(matched.map(one => [one.subscriber, one]));
  for (const { subscriber } of readable) denied.delete(subscriber);
  for (const [{ readAcl }, one] of denied) readAcl!.reportDenied(one, topic.topicBytes);
  list.deniedReaders = denied.size;
  // A message that passes through an inbox is counted when it leaves the queue.
  for (const { subscriber, qos } of matched)
    if (qos > 0 && subscriber.storedQueue !== null) denied.delete(subscriber);
  list.deniedLiveReaders = denied.size;
  return list;
}

/**
 * Merges the subscriptions of each session, so that it receives a message once however many of its filters match.
 * Subscriptions that get their own copies stay separate [MQTT-3.3.4-5], next to the session's other copies.
 */
function onePerCopy(matched: readonly Subscription[]): readonly Subscription[] {
  if (matched.length <= FEW_MAX && !hasSessionTwice(matched)) return matched;
  const bySession = new Map<object, Subscription[]>();
  for (const subscription of matched) {
    const parts = bySession.get(subscription.subscriber);
    if (parts === undefined) bySession.set(subscription.subscriber, [subscription]);
    else parts.push(subscription);
  }
  return bySession.size === matched.length ? matched : [...bySession.values()].flatMap(copiesOf);
}

function hasSessionTwice(subscriptions: readonly Subscription[]): boolean {
  for (let i = 1; i < subscriptions.length; i++)
    for (let j = 0; j < i; j++)
      if (subscriptions[i]!.subscriber === subscriptions[j]!.subscriber) return true;
  return false;
}

/** Returns one subscription for each copy that a session gets, given those of its subscriptions that deliver a message. */
export function copiesOf(subscriptions: readonly Subscription[]): Subscription[] {
  const copies = subscriptions.filter(({ hasOwnCopy }) => hasOwnCopy);
  const parts = subscriptions.filter(({ hasOwnCopy }) => !hasOwnCopy);
  if (parts.length > 0) copies.push(parts.length === 1 ? parts[0]! : merge(parts));
  return copies;
}
