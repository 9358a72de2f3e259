import { SubscriberList, type Subscription, type Topic } from '../message/tenant.js';

/**
 * Returns the subscriptions that may deliver a topic which they match. The list says how many sessions miss its
 * messages, so that counting them costs one addition per message or burst.
 */
export function withoutDeniedReaders(topic: Topic, matched: readonly Subscription[]): SubscriberList {
  const readable = matched.filter(one => one.session.readAcl?.allows(one, topic.name) !== false);
  const list = new SubscriberList(readable);
  if (readable.length === matched.length) return list;
  const denied = new Map(matched.map(one => [one.session, one]));
  for (const { session } of readable) denied.delete(session);
  for (const [{ shard }, one] of denied) shard.monitor?.readDenied(one, topic.topicBytes);
  list.deniedReaders = denied.size;
  // A message that passes through an inbox is counted when it leaves the queue.
  for (const { session, qos } of matched)
    if (qos > 0 && session.inboxConsumer !== null) denied.delete(session);
  list.deniedLiveReaders = denied.size;
  return list;
}
