/** The conditions of a search that mqtt threads and stores apply alike. */
import { OPTION, type StoredSubscription } from '../contract/subscription.js';
import { matches, PROTOCOL_TOPIC_LIMITS, parseFilter } from '../topic/topic.js';
import type { ClientFilter, SubscriptionFilter, SubscriptionView } from './clients.js';
import type { Bounds } from './scan.js';

/** A topic with more subscriptions than this is searched by reading all clients, of which many then match. */
export const CANDIDATES_MAX = 2_000;

export function boundsOfClients({ tenant, prefix, clientIds }: ClientFilter): Bounds {
  return { tenant, prefix, candidates: () => clientIds };
}

/** `subscribersOf` returns the ids of the clients that subscribe to a topic, or undefined if they are too many. */
export function boundsOfSubscriptions(
  { tenant, clientId, topic, filter }: SubscriptionFilter,
  subscribersOf: (tenant: string, topic: string) => readonly string[] | undefined,
): Bounds {
  if (clientId !== undefined) return { tenant, candidates: () => [clientId] };
  const matched = topic ?? (filter === undefined ? undefined : topicMatchedBy(filter));
  return { tenant, candidates: name => (matched === undefined ? undefined : subscribersOf(name, matched)) };
}

/** Returns some topic that a filter matches, so that the index of subscriptions can find that filter. */
function topicMatchedBy(text: string): string | undefined {
  const parsed = parseFilter(text, PROTOCOL_TOPIC_LIMITS);
  return parsed.kind === 'invalid' ? undefined : parsed.filter.replace(/[+#]/g, 'x');
}

/** Returns whether a filter has a condition that only a connection can meet. */
export function needsConnection(filter: ClientFilter): boolean {
  const { node, users, userContains, address, protocolVersion, cleanStart } = filter;
  const conditions = [node, users, userContains, address, protocolVersion, cleanStart];
  return (
    filter.connected === true ||
    [...conditions, filter.connectedFromMs, filter.connectedToMs].some(condition => condition !== undefined)
  );
}

/** Describes a subscription of `client`, or returns undefined if it is not wanted. */
export function wantedSubscription(
  wanted: SubscriptionFilter,
  client: Pick<SubscriptionView, 'tenant' | 'clientId' | 'connected' | 'persistent' | 'node'>,
  { filter, options, subscriptionId }: StoredSubscription,
): SubscriptionView | undefined {
  const parsed = parseFilter(filter, PROTOCOL_TOPIC_LIMITS);
  if (parsed.kind === 'invalid') return undefined;
  const group = parsed.kind === 'shared' ? parsed.group : undefined;
  const qos = options & OPTION.QOS;
  const isWanted =
    (wanted.qos ?? qos) === qos &&
    (wanted.group ?? group) === group &&
    (wanted.filter === undefined || wanted.filter === filter || wanted.filter === parsed.filter) &&
    (wanted.topic === undefined || matches(parsed.filter, wanted.topic));
  if (!isWanted) return undefined;
  return {
    ...client,
    filter,
    group,
    qos,
    noLocal: (options & OPTION.NO_LOCAL) !== 0,
    retainAsPublished: (options & OPTION.RETAIN_AS_PUBLISHED) !== 0,
    subscriptionId: subscriptionId || undefined,
  };
}
