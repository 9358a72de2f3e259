import { hashBytes } from '../../../common/topic/hash.js';
import { hashOfPayload, MESSAGE_KEYS } from '../message/payload-hash.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';

/** Beyond this, the oldest messages are forgotten. Most of them have no second copy; the others are delivered twice. */
export const MESSAGES_MAX = 16_384;
const FORGOTTEN_AT_ONCE = 1024;
/** A copy from the inbox is expected for this long after the handover, and for as long as the session has a backlog. */
const KEPT_MS = 10_000;

/**
 * Lets a persistent session receive a message once although it may come both live and from the inbox (handover.ts): the
 * first copy is sent, and cancels the other. A message is known by its topic, its payload and the millisecond of its
 * arrival, which both copies carry. Equal messages of one millisecond are counted.
 *
 * A message that has taken only the old path must not cancel an equal one that takes only the new path. Both paths
 * therefore stay open for `Turns.timestampGap` and a flush, so that two such messages have different timestamps.
 */
export class CopyBalance {
  /** The number of live copies that were sent, less the number of copies from the inbox, by message. */
  private readonly balances = new Map<string, number>();
  /** The monotonic time at which the last handover ended, or infinity while one is in progress. */
  private closedMs = Number.POSITIVE_INFINITY;

  open(): void {
    this.closedMs = Number.POSITIVE_INFINITY;
  }

  /** Ends a handover. No live copy follows, but copies from the inbox may. */
  close(nowMs: number): void {
    this.closedMs = nowMs;
    for (const [key, balance] of this.balances) if (balance < 0) this.balances.delete(key);
  }

  /** Returns whether the balance can be dropped, provided that the session has no backlog. */
  isObsolete(nowMs: number): boolean {
    return nowMs >= this.closedMs + (this.balances.size === 0 ? 0 : KEPT_MS);
  }

  /** Returns whether to send a live copy. `counterpart` is the subscription whose copy from the inbox it replaces, if any. */
  admitsLive(publication: Publication, counterpart: Pick<Subscription, 'ids'> | undefined): boolean {
    return counterpart === undefined || this.add(keyOf(publication, counterpart.ids), 1);
  }

  /** Returns whether to send a copy from the inbox. */
  admitsStored(publication: Publication, ids: readonly number[] | null): boolean {
    return this.add(keyOf(publication, ids), -1);
  }

  private add(key: string, step: 1 | -1): boolean {
    const { balances } = this;
    const balance = balances.get(key) ?? 0;
    const isFirst = balance * step >= 0;
    const isOpen = this.closedMs === Number.POSITIVE_INFINITY;
    if (balance + step === 0) balances.delete(key);
    else if (isOpen || !isFirst) balances.set(key, balance + step);
    if (balances.size > MESSAGES_MAX) this.forgetOldest();
    return isFirst;
  }

  private forgetOldest(): void {
    const { balances } = this;
    for (const key of balances.keys()) {
      if (balances.size <= MESSAGES_MAX - FORGOTTEN_AT_ONCE) return;
      balances.delete(key);
    }
  }
}

function keyOf(publication: Publication, ids: readonly number[] | null): string {
  const { publishedAtMs, qos, retain, topicBytes } = publication;
  const topic = hashBytes(MESSAGE_KEYS, topicBytes, 0, topicBytes.length);
  return `${publishedAtMs} ${topic} ${hashOfPayload(publication)} ${qos} ${retain} ${ids?.toSorted() ?? ''}`;
}
