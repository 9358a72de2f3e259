/** Compares the requests in a CONNECT with the broker's limits and features, and builds the CONNACK that states the result. */

import { isValidMqttUtf8 } from '../../../common/base/utf8.js';
import { checkTopicName } from '../../../common/topic/topic.js';
import { type ConnectPacket, REASON } from '../../codec/codec.js';
import type { Connack } from '../../codec/encoder.js';
import type { TenantLimits } from '../../config/limits.js';
import type { Accepted } from '../auth/authentication.js';
import { type Policy, servesVersion } from '../policy/policy.js';
import type { Session } from '../session/session.js';

/** Stands for "no keep-alive". In seconds, it is larger than any value that the 16-bit field can hold. */
export const KEEP_ALIVE_NEVER = 65_536;
/** From this size on, no Maximum Packet Size is announced. Paho for Python rejects larger values, although they are legal. */
const UNLIMITED_PACKET_BYTES = 268_435_455;

/** Returns the reason code and reason string with which a CONNECT must be refused, or null if it is acceptable. */
export function checkConnect(
  packet: ConnectPacket,
  { limits, features, topicLimits }: Policy,
): readonly [number, string] | null {
  if (!servesVersion(features, packet.version))
    return [REASON.unsupportedProtocolVersion, 'this version of MQTT is switched off here'];
  if (packet.clientId === '' && packet.version !== 5 && (packet.version === 3 || !packet.cleanStart))
    return [
      REASON.clientIdentifierNotValid,
      'an empty client identifier needs a clean session [MQTT-3.1.3-8]',
    ];
  if (Buffer.byteLength(packet.clientId) > limits.clientIdBytesMax)
    return [REASON.clientIdentifierNotValid, 'the client identifier is too long'];
  const { will } = packet;
  if (will === null) return null;
  const topic = checkTopicName(will.topic, topicLimits);
  if (topic.kind === 'invalid') return [REASON.topicNameInvalid, 'the will topic is not valid'];
  if (will.qos > limits.qosMax)
    return [REASON.qosNotSupported, 'the QoS of the will is not supported [MQTT-3.2.2-12]'];
  if (will.retain && !features.retain)
    return [REASON.retainNotSupported, 'retained messages are not supported [MQTT-3.2.2-13]'];
  if (will.payload.length > limits.willBytesMax) return [REASON.quotaExceeded, 'the will is too large'];
  if (will.payloadFormat === 1 && !isText(will.payload))
    return [REASON.payloadFormatInvalid, 'the will payload is declared as UTF-8 but is not valid UTF-8'];
  return null;
}

function isText(bytes: Buffer): boolean {
  return isValidMqttUtf8(bytes, 0, bytes.length) || Buffer.from(bytes.toString('utf8')).equals(bytes);
}

/** Returns the keep-alive in seconds. Only MQTT 5 clients can be given another than they asked for [MQTT-3.1.2-21], [MQTT-3.2.2-22]. */
export function negotiateKeepAlive(
  { version, keepAliveSeconds: requested }: ConnectPacket,
  limits: TenantLimits,
): number {
  if (version !== 5) return requested || KEEP_ALIVE_NEVER;
  const { keepAliveSecondsMax, keepAliveSecondsDefault } = limits;
  const longest = keepAliveSecondsMax === 65_535 ? KEEP_ALIVE_NEVER : keepAliveSecondsMax;
  return Math.min(requested || keepAliveSecondsDefault || KEEP_ALIVE_NEVER, longest);
}

/** Builds the CONNACK for an accepted client. Properties that have their default value are left out. */
export function successConnack(
  session: Session,
  packet: ConnectPacket,
  accepted: Accepted,
  present: boolean,
  keepAlive: number,
): Connack {
  const { limits, features } = session.connection.policy;
  const unless = (available: boolean) => (available ? undefined : false);
  return {
    reasonCode: REASON.success,
    sessionPresent: present,
    sessionExpirySeconds:
      session.expirySeconds === packet.sessionExpirySeconds ? undefined : session.expirySeconds,
    receiveMax: limits.inflightInboundMax === 65_535 ? undefined : limits.inflightInboundMax,
    qosMax: limits.qosMax === 2 ? undefined : limits.qosMax === 1 ? 1 : 0,
    packetBytesMax: limits.packetBytesMax < UNLIMITED_PACKET_BYTES ? limits.packetBytesMax : undefined,
    assignedClientId: packet.clientId === '' ? session.clientId : undefined,
    topicAliasMax: limits.topicAliasMax === 0 ? undefined : limits.topicAliasMax,
    retainAvailable: unless(features.retain),
    wildcardSubscriptionAvailable: unless(features.wildcards),
    subscriptionIdsAvailable: unless(features.subscriptionIdentifiers),
    sharedSubscriptionAvailable: unless(features.sharedSubscriptions),
    serverKeepAliveSeconds:
      keepAlive !== (packet.keepAliveSeconds || KEEP_ALIVE_NEVER) ? keepAlive : undefined,
    responseInformation: packet.requestResponseInformation ? accepted.responseInformation : undefined,
    authenticationMethod: packet.authenticationMethod ?? undefined,
    authenticationData: accepted.data === undefined ? undefined : Buffer.from(accepted.data),
  };
}
