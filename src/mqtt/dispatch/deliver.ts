import { REASON } from '../../codec/codec.js';
import type { BurstParts } from '../message/burst.js';
import type { Publication } from '../message/publication.js';
import { assertSameTenant, merge, type Subscription } from '../message/tenant.js';
import type { Source } from '../publish/publisher.js';
import { burstCapacity, deliverOrQueue, deliverQos0, sendBurst } from '../session/publish-out.js';

/** Comparing all pairs of this many subscriptions is faster than a map. */
const FEW_MAX = 16; // @tiny 1 2

/** Hands a message to the sessions of this shard that subscribe to its topic. */
export function deliver(
  publication: Publication,
  localSubscribers: readonly Subscription[],
  publisher: Source | null,
): void {
  const { qos, retain } = publication;
  for (let i = 0; i < localSubscribers.length; i++) {
    let subscription = localSubscribers[i]!;
    const session = subscription.session;
    assertSameTenant(publication.topic!.tenant, session.tenant);
    if ((session as unknown) === publisher) {
      if (retain) session.retainedFeed?.seen.noteOwn(publication);
      if (subscription.noLocal) continue; // [MQTT-3.8.3-3]
      if (subscription.parts !== null) subscription = withoutNoLocal(subscription);
    } else if (qos > 0 && session.handover?.take(publication, subscription)) continue;
    const effective = qos < subscription.qos ? qos : subscription.qos;
    // A persistent session gets QoS 1 and 2 from its inbox.
    if (effective > 0 && session.inboxConsumer !== null) continue;
    if (retain) session.retainedFeed?.seen.note(publication, subscription.ids);
    if (session.outputOrder?.held.take(publication, subscription, effective)) continue;
    if (effective === 0) deliverQos0(session, publication, subscription);
    else if (!deliverOrQueue(session, publication, subscription, effective))
      reportQueueFull(publication, publisher);
  }
}

/** Refuses a message with "quota exceeded" because a session's queue was full, if the publisher can be told. */
export function reportQueueFull(publication: Publication, publisher: Source | null): void {
  if (publisher?.supportsReasonCodes !== false && publication.failure === 0)
    publication.refuse(REASON.quotaExceeded);
}

/** Delivers a burst in one piece to the sessions that can take it, and message by message to the others. */
export function deliverBurst(
  burst: Publication,
  localSubscribers: readonly Subscription[],
  publisher: Source | null,
  parts: BurstParts,
): void {
  if (localSubscribers.length === 0) return;
  if (burst.qos > 0) return deliverQos1Burst(burst, localSubscribers, publisher, parts);
  let others: Subscription[] | null = null;
  for (let i = 0; i < localSubscribers.length; i++) {
    const subscription = localSubscribers[i]!;
    const { session, ids } = subscription;
    assertSameTenant(burst.topic!.tenant, session.tenant);
    // A session with several copies gets all copies of one message before the next message.
    const hasCopies =
      (i > 0 && localSubscribers[i - 1]!.session === session) ||
      (i + 1 < localSubscribers.length && localSubscribers[i + 1]!.session === session);
    if (hasCopies || session === publisher || session.outputOrder !== null || !session.writeBurst(burst, ids))
      (others ??= []).push(subscription);
  }
  if (others === null) return;
  for (let part = parts.first(burst); part !== null; part = parts.next()) deliver(part, others, publisher);
}

/** A QoS 1 burst carries the packet ids of its receiver, so only a shard's single subscriber can take it in one piece. */
function deliverQos1Burst(
  burst: Publication,
  localSubscribers: readonly Subscription[],
  publisher: Source | null,
  parts: BurstParts,
): void {
  const { session } = localSubscribers[0]!;
  assertSameTenant(burst.topic!.tenant, session.tenant);
  const capacity = burstCapacity(burst, localSubscribers, burst.passEnd - burst.passStart);
  if (capacity >= burst.count && session !== publisher) return sendBurst(session, burst);
  for (let part = parts.first(burst), index = 0; part !== null; part = parts.next(), index++) {
    deliver(part, localSubscribers, publisher);
    if (part.failure !== 0) burst.refuseForFullQueue(index);
  }
}

/**
 * Merges the subscriptions of each session, so that it receives a message once however many of its filters match.
 * Subscriptions that get their own copies stay separate [MQTT-3.3.4-5], next to the session's other copies.
 */
export function onePerCopy(matched: readonly Subscription[]): readonly Subscription[] {
  if (matched.length <= FEW_MAX && !hasSessionTwice(matched)) return matched;
  const bySession = new Map<object, Subscription[]>();
  for (const subscription of matched) {
    const parts = bySession.get(subscription.session);
    if (parts === undefined) bySession.set(subscription.session, [subscription]);
    else parts.push(subscription);
  }
  return bySession.size === matched.length ? matched : [...bySession.values()].flatMap(copiesOf);
}

function hasSessionTwice(subscriptions: readonly Subscription[]): boolean {
  for (let i = 1; i < subscriptions.length; i++)
    for (let j = 0; j < i; j++) if (subscriptions[i]!.session === subscriptions[j]!.session) return true;
  return false;
}

function copiesOf(subscriptions: readonly Subscription[]): Subscription[] {
  const copies = subscriptions.filter(({ hasOwnCopy }) => hasOwnCopy);
  const parts = subscriptions.filter(({ hasOwnCopy }) => !hasOwnCopy);
  if (parts.length > 0) copies.push(parts.length === 1 ? parts[0]! : merge(parts));
  return copies;
}

function withoutNoLocal(subscription: Subscription): Subscription {
  const parts = subscription.parts!.filter(part => !part.noLocal);
  return parts.length === subscription.parts!.length ? subscription : merge(parts);
}
