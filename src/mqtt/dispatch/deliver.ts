import type { BurstParts } from '../message/burst.js';
import { FAILURE } from '../message/failure.js';
import type { Publication } from '../message/publication.js';
import type { Source } from '../message/source.js';
import type { Subscription } from '../message/subscription.js';
import { assertSameTenant } from '../message/tenant.js';

/** Hands a message to the sessions of this shard that subscribe to its topic. */
export function deliver(
  publication: Publication,
  localSubscribers: readonly Subscription[],
  publisher: Source | null,
): void {
  for (let i = 0; i < localSubscribers.length; i++) {
    const subscription = localSubscribers[i]!;
    const { subscriber } = subscription;
    assertSameTenant(publication.topic!.tenant, subscriber.tenant);
    if (!subscriber.deliver(publication, subscription, isSame(subscriber, publisher)))
      reportQueueFull(publication, publisher);
  }
}

function isSame(subscriber: object, publisher: Source | null): boolean {
  return subscriber === publisher;
}

/** Refuses a message with "quota exceeded" because a session's queue was full, if the publisher can be told. */
export function reportQueueFull(publication: Publication, publisher: Source | null): void {
  if (publisher?.supportsReasonCodes !== false) publication.refuse(FAILURE.FULL);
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
    const { subscriber } = subscription;
    assertSameTenant(burst.topic!.tenant, subscriber.tenant);
    // A session with several copies gets all copies of one message before the next message.
    const hasCopies =
      (i > 0 && localSubscribers[i - 1]!.subscriber === subscriber) ||
      (i + 1 < localSubscribers.length && localSubscribers[i + 1]!.subscriber === subscriber);
    if (hasCopies || !subscriber.deliverBurst(burst, subscription, isSame(subscriber, publisher)))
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
  const subscription = localSubscribers[0]!;
  const { subscriber } = subscription;
  assertSameTenant(burst.topic!.tenant, subscriber.tenant);
  const isSole = localSubscribers.length === 1;
  if (isSole && subscriber.deliverBurst(burst, subscription, isSame(subscriber, publisher))) return;
  for (let part = parts.first(burst), index = 0; part !== null; part = parts.next(), index++) {
    deliver(part, localSubscribers, publisher);
    if (part.failure !== null) burst.refuseForFullQueue(index);
  }
}
