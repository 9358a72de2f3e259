/** The parts that mqtt threads and stores share to report followed messages (contract/deliveries.ts). */
import { decodeProperties } from '../../clients/message-view.js';
import type { FollowedMessage } from '../../contract/deliveries.js';
import { matchesBytes } from '../../topic/topic.js';

export function isFollowed(
  filters: readonly string[],
  bytes: Uint8Array,
  start: number,
  end: number,
): boolean {
  for (let at = 0; at < filters.length; at++) if (matchesBytes(filters[at]!, bytes, start, end)) return true;
  return false;
}

export function followedMessageOf(
  id: string,
  topic: Buffer,
  properties: Buffer,
  publishedDateMs: number,
): FollowedMessage {
  const correlation = decodeProperties(properties).correlationDataBase64;
  return {
    id,
    topic: topic.toString(),
    published_at: Math.floor(publishedDateMs),
    ...(correlation !== undefined && { correlation_data: correlation }),
  };
}
