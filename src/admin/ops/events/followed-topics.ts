/** The parts that mqtt threads and stores share to report followed messages (contract/deliveries.ts). */
import { findCorrelationData } from '../../../common/clients/message-view.js';
import type { FollowedMessage } from '../../../common/contract/deliveries.js';
import { EVENT_TOPICS, matchesBytes } from '../../../common/topic/topic.js';

/** Each receiver's events repeat the Correlation Data, so they leave out one that is longer, or that takes long to find. */
const CORRELATION_BYTES_MAX = 512;
const USER_PROPERTIES_MAX = 100;

/** A receipt has no receipts, which would never end. */
const EVENTS = `${EVENT_TOPICS}#`;

export function isFollowed(
  filters: readonly string[],
  bytes: Uint8Array,
  start: number,
  end: number,
): boolean {
  for (let at = 0; at < filters.length; at++)
    if (matchesBytes(filters[at]!, bytes, start, end)) return !matchesBytes(EVENTS, bytes, start, end);
  return false;
}

/** Describes followed messages. The descriptions of a message for its receivers share their texts. */
export class FollowedMessages {
  private last: FollowedMessage | undefined;

  describe(id: string, topic: Buffer, properties: Buffer, publishedDateMs: number): FollowedMessage {
    const { last } = this;
    const correlation = findCorrelationData(properties, USER_PROPERTIES_MAX);
    return (this.last = {
      id,
      topic: shared(topic.toString(), last?.topic),
      published_at: Math.floor(publishedDateMs),
      ...(correlation !== undefined &&
        correlation.length <= CORRELATION_BYTES_MAX && {
          correlation_data: shared(correlation.toString('base64'), last?.correlation_data),
        }),
    });
  }
}

/** Equal strings are still separate copies, so this returns the one that exists already. */
function shared(text: string, existing: string | undefined): string {
  return text === existing ? existing : text;
}

export function textLengthOf({ topic, correlation_data = '' }: FollowedMessage): number {
  return topic.length + correlation_data.length;
}
