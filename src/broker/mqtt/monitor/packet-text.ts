/** Describes packets in words. Passwords, authentication data and the user properties of CONNECT are left out. */

import { decodeProperties } from '../../../common/clients/message-view.js';
import { quote } from '../../../common/clients/words.js';
import {
  CONNACK,
  type ConnectPacket,
  type ControlPacket,
  type ProtocolVersion,
  PUBACK,
  PUBREC,
  REASON,
  SUBACK,
  type SubscriptionRequest,
  UNSUBACK,
} from '../../codec/codec.js';
import { endOfCounted, endOfInteger } from '../../codec/variable-integer.js';
import { shownUserName } from '../connection/client-log.js';

/** The index is the packet type. */
export const PACKET_NAMES =
  ' CONNECT CONNACK PUBLISH PUBACK PUBREC PUBREL PUBCOMP SUBSCRIBE SUBACK UNSUBSCRIBE UNSUBACK PINGREQ PINGRESP DISCONNECT AUTH'.split(
    ' ',
  );

const VERSION_NAMES = { 3: '3.1', 4: '3.1.1', 5: '5' } as const;
const CODES_SHOWN_MAX = 16;
const OLD_CONNACK_CODES = [
  'accepted',
  'unacceptable protocol version',
  'identifier rejected',
  'server unavailable',
  'bad user name or password',
  'not authorized',
];

/** The entries are reversed so that `success` wins over the other name of code 0. */
const REASON_NAMES = new Map<number, string>(
  Object.entries(REASON)
    .reverse()
    .map(([name, code]) => [code, name.replace(/[A-Z]/g, letter => ` ${letter.toLowerCase()}`)]),
);

const listed = (...parts: (string | false)[]) => parts.filter(Boolean).join(', ');

export function reasonName(code: number): string {
  return REASON_NAMES.get(code) ?? 'unknown reason';
}

export function reasonText(code: number): string {
  return `${reasonName(code)} (0x${code.toString(16).padStart(2, '0').toUpperCase()})`;
}

export function ackText(packetId: number, reasonCode: number): string {
  return listed(`packet id ${packetId}`, reasonCode !== 0 && reasonText(reasonCode));
}

export function publishText(
  packetId: number,
  dup: number,
  expirySeconds: number,
  properties: Buffer,
): string {
  const { contentType, responseTopic, userProperties = [] } = decodeProperties(properties);
  return listed(
    packetId > 0 && `packet id ${packetId}`,
    dup === 1 && 'sent again',
    expirySeconds >= 0 && `expiry ${expirySeconds} s`,
    contentType !== undefined && `content type ${quote(contentType)}`,
    responseTopic !== undefined && `response topic ${quote(responseTopic)}`,
    userProperties.map(([name, value]) => `${quote(name)}=${quote(value)}`).join(' '),
  );
}

export function subscriptionText(packetId: number, id: number, request: SubscriptionRequest): string {
  return listed(
    `packet id ${packetId}`,
    id > 0 && `subscription identifier ${id}`,
    request.noLocal && 'no local',
    request.retainAsPublished && 'retain as published',
    request.retainHandling > 0 && `retain handling ${request.retainHandling}`,
  );
}

/** Describes a client's packet that has no topic. */
export function receivedText(packet: Exclude<ControlPacket, { kind: 'subscribe' | 'unsubscribe' }>): string {
  if (packet.kind === 'connect') return connectText(packet);
  if (packet.kind === 'unsupported-version')
    return `protocol ${packet.protocolName}, level ${packet.protocolLevel}`;
  if (packet.kind === 'auth')
    return listed(reasonText(packet.reasonCode), `method ${quote(packet.authenticationMethod)}`);
  return listed(
    reasonText(packet.reasonCode),
    packet.sessionExpirySeconds >= 0 && `session expiry ${packet.sessionExpirySeconds} s`,
    packet.reasonString !== null && quote(packet.reasonString),
  );
}

function connectText(packet: ConnectPacket): string {
  const { version, userName, will, authenticationMethod } = packet;
  return listed(
    `MQTT ${VERSION_NAMES[version]}`,
    packet.cleanStart ? 'clean start' : 'no clean start',
    `keep-alive ${packet.keepAliveSeconds} s`,
    version === 5 && `session expiry ${packet.sessionExpirySeconds} s`,
    packet.receiveMax < 0xffff && `receive maximum ${packet.receiveMax}`,
    packet.packetBytesMax < 0xffff_ffff && `maximum packet size ${packet.packetBytesMax}`,
    userName !== null && `user ${quote(shownUserName(userName))}`,
    packet.password !== null && 'with a password',
    authenticationMethod !== null && `method ${quote(authenticationMethod)}`,
    will !== null && `will to ${quote(will.topic)}`,
  );
}

/** Describes an encoded CONNACK, SUBACK, UNSUBACK, DISCONNECT or AUTH. */
export function sentText(type: number, bytes: Buffer, version: ProtocolVersion): string {
  const body = bytes.subarray(endOfInteger(bytes, 1));
  if (type === CONNACK) {
    const code = body[1]!;
    return listed(OLD_CONNACK_CODES[code] ?? reasonText(code), body[0] === 1 && 'session present');
  }
  if (type === PUBACK || type === PUBREC) return ackText(body.readUInt16BE(0), body[2]!);
  if (type !== SUBACK && type !== UNSUBACK) return reasonText(body[0] ?? REASON.success);
  const codes = [...body.subarray(version === 5 ? endOfCounted(body, 2) : 2).subarray(0, CODES_SHOWN_MAX)];
  const results = codes.map(code =>
    type === SUBACK && code <= 2 ? `granted QoS ${code}` : reasonText(code),
  );
  return listed(`packet id ${body.readUInt16BE(0)}`, ...results);
}
