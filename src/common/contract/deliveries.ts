/**
 * A *followed* message is one at QoS 1 or 2 whose topic matches `events.deliveryTopics`. Events report what becomes of it at
 * each receiver. ops/events/feature.ts describes which thread reports what. This file also runs in a browser.
 */
import { DROP_TEXTS } from './drops.js';
import type { ClientEvent } from './events.js';

/** The reasons why a followed message is not delivered, with their sentences. */
export const UNDELIVERED_TEXTS = {
  expired: 'it expired before the device could receive it',
  queue_full: "the device's queue was full",
  displaced: "a newer message displaced it from the device's full queue",
  session_gone: 'the session ended before the device had acknowledged it',
  refused: 'the device answered with an error code',
  superseded: 'the device already had this message, or a newer one in its place',
  too_large: DROP_TEXTS.too_large,
  read_denied: DROP_TEXTS.read_denied,
  no_receiver: DROP_TEXTS.no_receiver,
  queue_quota: DROP_TEXTS.queue_quota,
} as const;

export type UndeliveredReason = keyof typeof UNDELIVERED_TEXTS;

/** The fields by which an event names a followed message. */
export interface FollowedMessage {
  /** All events about one message and one receiver have the same id. */
  readonly id: string;
  readonly topic: string;
  /** Milliseconds since 1970. */
  readonly published_at: number;
  /** In Base64. */
  readonly correlation_data?: string | undefined;
}

export interface DeliveryEvent extends ClientEvent, FollowedMessage {
  /** Only the archive gets `queued`. It lets a timeline name a message whose outcome a crash has lost. */
  readonly event: 'queued' | 'delivered' | 'undelivered';
  readonly reason?: UndeliveredReason | undefined;
}

/** Returns the id of a message in a persistent session's queue. The time is cluster time. */
export function storedIdOf(publishedAtMs: number, seq: number): string {
  return `${Math.floor(publishedAtMs)}-${seq}`;
}

/** Returns the beginning of the ids that a connection gives the messages of its clean session. The time is cluster time. */
export function transientIdPrefixOf(connectedAtMs: number): string {
  return `${Math.floor(connectedAtMs)}-c`;
}
