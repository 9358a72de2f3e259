import {
  isLimitError,
  TOPIC_ERROR,
  TOPIC_ERROR_TEXT,
  type TopicLimits,
  topicNameError,
} from '../../../common/topic/topic.js';
import { REASON, type Violation } from '../../codec/codec.js';
import { canPassThrough, type PublishView } from '../../codec/publish-view.js';

/** Returns the violation in a topic name, or null if it is valid [MQTT-3.3.2-1], [MQTT-3.3.2-2], [MQTT-4.7.3-1]. */
export function topicViolation(
  bytes: Buffer,
  start: number,
  end: number,
  limits: TopicLimits,
): Violation | null {
  const error = topicNameError(bytes, start, end, limits);
  if (error === TOPIC_ERROR.none) return null;
  const reason = `the topic name ${TOPIC_ERROR_TEXT[error]}`;
  if (error === TOPIC_ERROR.illFormed)
    return { reasonCode: REASON.malformedPacket, clause: 'MQTT-3.3.2-1', reason };
  return {
    reasonCode: REASON.topicNameInvalid,
    clause: isLimitError(error) ? BY_LIMIT : 'MQTT-3.3.2-2',
    reason,
  };
}

/**
 * Marks a violation of the configured limits rather than of the protocol. The message is refused, but the connection
 * stays open.
 */
export const BY_LIMIT = 'limits';

/** Returns the end of the received packet if its bytes may be passed on unchanged, otherwise 0. */
export function passThroughEnd(view: PublishView): number {
  return canPassThrough(view, view.version, view.qos, view.retain) ? view.packetEnd : 0;
}
