import { assert } from '../../common/base/assert.js';
import { NO_BYTES } from '../../common/base/bytes.js';
import { viewOf, WordCopy } from '../../common/base/word-copy.js';
import { type ProtocolVersion, PUBLISH } from './codec.js';
import { variableIntegerBytes, writeVariableInteger } from './encoder.js';
import { PROPERTY } from './properties.js';
import { endOfInteger } from './variable-integer.js';

/**
 * One PUBLISH to be sent. The caller owns one, fills every field that differs from the last time, and writes it;
 * nothing is allocated. Ranges are byte positions in the buffer named before them.
 */
export class OutgoingPublish {
  version: ProtocolVersion = 4;
  qos = 0;
  /** The DUP flag, 0 or 1. It must be 0 at QoS 0 [MQTT-3.3.1-2]. */
  dup = 0;
  /** The RETAIN flag, 0 or 1. */
  retain = 0;
  /** The packet id, which must not be 0 at QoS 1 and 2 [MQTT-2.2.1-4]. */
  packetId = 0;
  topic: Uint8Array = NO_BYTES;
  topicStart = 0;
  topicEnd = 0;
  /** Encoded properties that are forwarded unaltered, without their length; looked at for MQTT 5 only. */
  properties: Uint8Array = NO_BYTES;
  propertiesStart = 0;
  propertiesEnd = 0;
  /** The remaining message expiry interval in seconds, or -1 for none [MQTT-3.3.2-6]. MQTT 5 only. */
  expirySeconds = -1;
  /** One for each matching subscription that has one, 1 to 268,435,455 [MQTT-3.3.4-3]. MQTT 5 only. */
  subscriptionIds: readonly number[] = NO_IDS;
  /**
   * The MQTT 5 topic alias, or 0 for none. With an empty topic range it replaces the topic; otherwise the packet sets
   * the alias.
   */
  topicAlias = 0;
  payload: Uint8Array = NO_BYTES;
  payloadStart = 0;
  payloadEnd = 0;
}

/** Returns the number of bytes that {@link writePublish} will write. */
export function publishLength(publish: OutgoingPublish): number {
  const remaining = remainingLength(publish, propertyBlockBytes(publish));
  return 1 + variableIntegerBytes(remaining) + remaining;
}

/** Returns the length of a PUBLISH that has no properties apart from those in `more`. */
export function plainPublishLength(
  version: ProtocolVersion,
  topicEnd: number,
  qos: number,
  payloadEnd: number,
  more?: Pick<OutgoingPublish, 'subscriptionIds' | 'topicAlias'>,
): number {
  return publishLength(Object.assign(new OutgoingPublish(), { version, topicEnd, qos, payloadEnd }, more));
}

/** Writes the packet at `at` of `into`, which has {@link publishLength} bytes there; returns where it ends. */
export function writePublish(publish: OutgoingPublish, into: Buffer, at: number): number {
  let next = writePublishHead(publish, into, at);
  if (publish.version === 5)
    next = copyBytes(publish.properties, publish.propertiesStart, publish.propertiesEnd, into, next);
  return copyBytes(publish.payload, publish.payloadStart, publish.payloadEnd, into, next);
}

/** Returns the length of the packet's end that is equal for all receivers: the forwarded properties and the payload. */
export function publishBodyLength(publish: OutgoingPublish): number {
  const payloadBytes = publish.payloadEnd - publish.payloadStart;
  return publish.version === 5
    ? payloadBytes + publish.propertiesEnd - publish.propertiesStart
    : payloadBytes;
}

/** Returns the offset of the packet id in a packet of QoS 1 or 2 that was written at `at`. */
export function packetIdOffset(publish: OutgoingPublish, packet: Buffer, at: number): number {
  return endOfInteger(packet, at + 1) + 2 + publish.topicEnd - publish.topicStart;
}

/** Writes the packet without its body ({@link publishBodyLength}), and returns where that would begin. */
export function writePublishHead(publish: OutgoingPublish, into: Buffer, at: number): number {
  const { topicStart, topicEnd } = publish;
  const propertyBytes = propertyBlockBytes(publish);
  const remaining = remainingLength(publish, propertyBytes);
  assert(remaining <= REMAINING_MAX, 'a PUBLISH is longer than MQTT can say');
  into[at] = (PUBLISH << 4) | (publish.dup << 3) | (publish.qos << 1) | publish.retain;
  let next = writeVariableInteger(into, at + 1, remaining);
  next = writeU16(into, next, topicEnd - topicStart);
  next = copyBytes(publish.topic, topicStart, topicEnd, into, next);
  if (publish.qos > 0) next = writeU16(into, next, publish.packetId);
  if (publish.version === 5) {
    next = writeVariableInteger(into, next, propertyBytes);
    if (propertyBytes > 0) next = writeProperties(publish, into, next);
  }
  return next;
}

function remainingLength(publish: OutgoingPublish, propertyBytes: number): number {
  let bytes = 2 + publish.topicEnd - publish.topicStart + publish.payloadEnd - publish.payloadStart;
  if (publish.qos > 0) bytes += 2;
  return publish.version === 5 ? bytes + variableIntegerBytes(propertyBytes) + propertyBytes : bytes;
}

/** Returns the size of the property block without its length field, or 0 before MQTT 5. */
function propertyBlockBytes(publish: OutgoingPublish): number {
  if (publish.version !== 5) return 0;
  let bytes = publish.propertiesEnd - publish.propertiesStart;
  if (publish.expirySeconds >= 0) bytes += 5;
  if (publish.topicAlias !== 0) bytes += 3;
  const { subscriptionIds } = publish;
  for (let i = 0; i < subscriptionIds.length; i++) bytes += 1 + variableIntegerBytes(subscriptionIds[i]!);
  return bytes;
}

function writeProperties(publish: OutgoingPublish, into: Buffer, at: number): number {
  const { expirySeconds, topicAlias, subscriptionIds } = publish;
  let next = at;
  if (topicAlias !== 0) {
    into[next] = PROPERTY.topicAlias;
    next = writeU16(into, next + 1, topicAlias);
  }
  if (expirySeconds >= 0) {
    into[next] = PROPERTY.messageExpiry;
    next = into.writeUInt32BE(expirySeconds, next + 1);
  }
  for (let i = 0; i < subscriptionIds.length; i++) {
    into[next] = PROPERTY.subscriptionId;
    next = writeVariableInteger(into, next + 1, subscriptionIds[i]!);
  }
  return next;
}

function writeU16(into: Buffer, at: number, value: number): number {
  into[at] = value >> 8;
  into[at + 1] = value;
  return at + 2;
}

const COPIER = new WordCopy();
let viewed = NO_BYTES;
let words = viewOf(viewed);

function copyBytes(from: Uint8Array, start: number, end: number, into: Buffer, at: number): number {
  if (viewed !== into) words = viewOf((viewed = into));
  COPIER.copy(from, start, end, into, words, at);
  return at + end - start;
}

const NO_IDS: readonly number[] = [];
const REMAINING_MAX = 268_435_455;
