import type { WillMessage } from '../../codec/codec.js';
import { Message } from '../../contract/message.js';
import { setWillId } from '../../contract/will.js';
import { KIND } from '../message/kind.js';
import { Publication } from '../message/publication.js';

export interface Will extends WillMessage {
  /** Identifies a stored will, so that repeats can be dropped (contract/will.ts). */
  readonly deduplicationId?: number;
}

/** Builds the publication that a will becomes when it is due. */
export function willToPublication(will: Will, nowMs: number): Publication {
  const publication = new Publication();
  publication.kind = will.deduplicationId === undefined ? KIND.WILL : KIND.STORED_WILL;
  publication.deduplicationId = will.deduplicationId ?? 0;
  publication.topicBytes = Buffer.from(will.topic, 'utf8');
  publication.qos = will.qos;
  publication.retain = will.retain;
  publication.publishedAtMs = nowMs;
  publication.expirySeconds = will.messageExpirySeconds;
  publication.buffer = will.payload;
  publication.payloadEnd = will.payload.length;
  publication.properties = will.forwardedProperties;
  publication.propertiesEnd = will.forwardedProperties.length;
  return publication;
}

/** Builds the message that the inbox or another node keeps until the will is due. */
export function willToStoredMessage(will: Will): Message {
  return setWillId(willToPublication(will, 0).toMessage(new Message()), will.deduplicationId ?? 0);
}
