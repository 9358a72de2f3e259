import type { BatchParts } from '../message/batch.js';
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

/** Delivers a batch in one piece to the sessions that can take it, and message by message to the others. */
export function deliverBatch(
  batch: Publication,
  localSubscribers: readonly Subscription[],
  publisher: Source | null,
  parts: BatchParts,
): void {
  const last = localSubscribers.length - 1;
  let others: Subscription[] | null = null;
  for (let i = 0; i <= last; i++) {
    const subscription = localSubscribers[i]!;
    const { subscriber } = subscription;
    assertSameTenant(batch.topic!.tenant, subscriber.tenant);
    // A session with several copies gets all copies of one message before the next message.
    const hasCopies =
      (i > 0 && localSubscribers[i - 1]!.subscriber === subscriber) ||
      (i < last && localSubscribers[i + 1]!.subscriber === subscriber);
    if (hasCopies || !subscriber.deliverBatch(batch, subscription, isSame(subscriber, publisher)))
      (others ??= []).push(subscription);
  }
  if (others === null) return;
  for (let part = parts.first(batch), index = 0; part !== null; part = parts.next(), index++) {
    part.receivers = others.length;
    deliver(part, others, publisher);
    if (part.failure !== null) batch.refuseForFullQueue(index);
    if (part.misses > 0) batch.miss(index, part.misses);
  }
}
