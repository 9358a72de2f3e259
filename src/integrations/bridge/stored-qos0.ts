/**
 * Lets QoS 0 wait in a bridge's queue (`storeQos0`). The local session gets such messages at QoS 1, so the queue
 * keeps each until the bridge has written it to the other broker. There it arrives at QoS 0.
 *
 * | the message has QoS 0 because of | it enters the queue through | the bridge knows it by |
 * | --- | --- | --- |
 * | its publisher | a tap in the publisher's thread | a user property, which the bridge removes |
 * | the bridge's topic | a local subscription at QoS 1 | its mapping |
 */

import { encodeUserProperty } from '../../common/contract/origin.js';
import type { Message } from '../connector/packets.js';
import type { TopicMap } from './topic-map.js';

export const QOS0_MARK = encodeUserProperty('shoalmq-qos', '0');

/** Prepares a message of the local session. The queue can have marked ones after the setting is turned off. */
export function withOriginalQos(message: Message, topics: TopicMap, storesQos0: boolean): Message {
  const { properties, topic } = message;
  if (properties.length >= QOS0_MARK.length && QOS0_MARK.compare(properties, 0, QOS0_MARK.length) === 0)
    return {
      ...message,
      properties: properties.subarray(QOS0_MARK.length),
      packet: undefined,
      leavesAtQos0: true,
    };
  return storesQos0 && topics.map(topic)?.qos === 0 ? { ...message, leavesAtQos0: true } : message;
}
