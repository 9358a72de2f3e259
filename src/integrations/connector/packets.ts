/** Encodes the packets that an MQTT client sends, and decodes the server's control packets. */
import { generate, type QoS } from 'mqtt-packet';
import { DISCONNECT, PINGREQ, PUBLISH, PUBREL, REASON } from '../../broker/codec/codec.js';
import { variableIntegerBytes, writeVariableInteger } from '../../broker/codec/encoder.js';
import { FieldReader } from '../../broker/codec/field-reader.js';
import { PROPERTY } from '../../broker/codec/properties.js';
import { NO_BYTES } from '../../common/base/bytes.js';
import { BRIDGE_PROPERTY } from '../../common/contract/bridges.js';
import { hashBytes, hashKeys } from '../../common/topic/hash.js';
import type { Direction } from './connector.js';

export type Version = 4 | 5;

export interface ConnectRequest {
  readonly version: Version;
  /** True to announce a bridge: by mosquitto's flag in MQTT 3.1.1, and by a user property in MQTT 5. */
  readonly isBridge: boolean;
  readonly clientId: string;
  readonly cleanStart: boolean;
  readonly keepAliveSeconds: number;
  readonly sessionExpirySeconds: number;
  readonly receiveMax: number;
  readonly packetBytesMax: number;
  /** The topic of a retained will with the payload `0`. */
  readonly willTopic?: string | undefined;
  readonly username?: string | undefined;
  readonly password?: string | undefined;
}

export interface SubscribeRequest {
  readonly filter: string;
  readonly qos: number;
  /** One of `SEND_RETAINED`. MQTT 3.1.1 always sends them. */
  readonly retainHandling: number;
}

/** The Retain Handling of a subscription (MQTT 5, 3.8.3.1). */
export const SEND_RETAINED = { ALWAYS: 0, IF_NEW: 1, NEVER: 2 } as const;

export interface Message {
  readonly topic: Buffer;
  readonly qos: number;
  readonly dup: number;
  readonly retain: number;
  /** This is 0 if no broker waits for an acknowledgement. */
  readonly packetId: number;
  /** The encoded properties, without their length and without the expiry. */
  readonly properties: Buffer;
  readonly payload: Buffer;
  /** The received packet, if it has MQTT 5 and exactly these `properties`. */
  readonly packet?: Buffer | undefined;
  /** The seconds that the message had left when it was received, or -1 if it never expires. */
  readonly expirySeconds: number;
  /** The monotonic time of that moment. It may be 0 for a message that never expires. */
  readonly receivedAtMs: number;
  /** Set for the bridge's own messages: a retained one from the store, one about its state, or an incoming dead letter. */
  readonly origin?: 'store' | 'state' | 'letter';
  /** True for a message that has QoS 1 only in order to wait in the bridge's queue (bridge/stored-qos0.ts). */
  readonly leavesAtQos0?: true;
  /** The direction of a dead letter that is sent again (bridge/letters.ts). */
  readonly resent?: Direction;
  /** True if that letter has lost its retain flag, which it gets back if it is given up again. */
  readonly wasRetained?: boolean;
  /** Replaces the acknowledgement to the source, for a dead letter that the other flow has received. */
  readonly acknowledge?: () => void;
}

/** Returns a retained message that the bridge itself publishes. */
export function ownMessage(topic: string, payload: string, qos: number): Message {
  return {
    topic: Buffer.from(topic),
    qos,
    dup: 0,
    retain: 1,
    packetId: 0,
    properties: NO_BYTES,
    payload: Buffer.from(payload),
    expirySeconds: -1,
    receivedAtMs: 0,
    origin: 'state',
  };
}

const HASH_KEYS = hashKeys(1);

export function hashOfPayload({ payload }: Pick<Message, 'payload'>): number {
  return hashBytes(HASH_KEYS, payload, 0, payload.length);
}

/** The limits that a server states in CONNACK. */
export interface Connack {
  readonly reasonCode: number;
  readonly reason: string | undefined;
  readonly sessionPresent: boolean;
  readonly receiveMax: number;
  readonly qosMax: number;
  readonly retainAvailable: boolean;
  readonly packetBytesMax: number;
  readonly keepAliveSeconds: number | undefined;
}

/** The properties that only servers send (MQTT 5, table 2-4). */
const SERVER_KEEP_ALIVE = 0x13;
const QOS_MAX = 0x24;
const RETAIN_AVAILABLE = 0x25;

const BYTE_PROPERTIES = [QOS_MAX, RETAIN_AVAILABLE, 0x28, 0x29, 0x2a];
const U16_PROPERTIES = [SERVER_KEEP_ALIVE, PROPERTY.receiveMax, PROPERTY.topicAliasMax];
const U32_PROPERTIES: readonly number[] = [PROPERTY.sessionExpiry, PROPERTY.packetBytesMax];

/** The reason codes for the return codes of MQTT 3.1.1 (its table 3.1). */
const RETURN_CODES = [
  REASON.success,
  REASON.unsupportedProtocolVersion,
  REASON.clientIdentifierNotValid,
  REASON.serverUnavailable,
  REASON.badUserNameOrPassword,
  REASON.notAuthorized,
];

export const PINGREQ_PACKET = Buffer.of(PINGREQ << 4, 0);
export const DISCONNECT_PACKET = Buffer.of(DISCONNECT << 4, 0);
export const DISCONNECT_WITH_WILL_PACKET = Buffer.of(DISCONNECT << 4, 1, REASON.disconnectWithWill);
export const PACKET_BYTES_MAX = 268_435_460;

/** A property is left out if it has the protocol's default. */
export function encodeConnect(request: ConnectRequest): Buffer {
  const { version, isBridge, willTopic, username, password } = request;
  const { sessionExpirySeconds, receiveMax, packetBytesMax } = request;
  return generate({
    cmd: 'connect',
    protocolVersion: version,
    ...(isBridge && version === 4 && { bridgeMode: true }),
    clientId: request.clientId,
    clean: request.cleanStart,
    keepalive: request.keepAliveSeconds,
    ...(willTopic !== undefined && { will: { topic: willTopic, payload: '0', qos: 1, retain: true } }),
    ...(username !== undefined && { username }),
    ...(password !== undefined && { password: Buffer.from(password) }),
    properties: {
      ...(sessionExpirySeconds > 0 && { sessionExpiryInterval: sessionExpirySeconds }),
      ...(receiveMax < 0xffff && { receiveMaximum: receiveMax }),
      ...(packetBytesMax < PACKET_BYTES_MAX && { maximumPacketSize: packetBytesMax }),
      ...(isBridge && { userProperties: { [BRIDGE_PROPERTY]: '1' } }),
    },
  });
}

/** In MQTT 5 the subscriptions have Retain As Published, and No Local unless they are shared [MQTT-3.8.3-4]. */
export function encodeSubscribe(
  version: Version,
  messageId: number,
  all: readonly SubscribeRequest[],
): Buffer {
  const subscriptions = all.map(({ filter, qos, retainHandling }) => {
    return {
      topic: filter,
      qos: qos as QoS,
      nl: !filter.startsWith('$share/'),
      rap: true,
      rh: retainHandling,
    };
  });
  return generate({ cmd: 'subscribe', messageId, subscriptions }, { protocolVersion: version });
}

export function encodeUnsubscribe(version: Version, messageId: number, filters: readonly string[]): Buffer {
  return generate(
    { cmd: 'unsubscribe', messageId, unsubscriptions: [...filters] },
    { protocolVersion: version },
  );
}

/** Encodes a PUBACK, PUBREC, PUBREL or PUBCOMP that reports success, which is the same in both versions. */
export function encodeAck(type: number, packetId: number): Buffer {
  const bytes = Buffer.allocUnsafe(4);
  bytes[0] = (type << 4) | (type === PUBREL ? 2 : 0);
  bytes[1] = 2;
  bytes.writeUInt16BE(packetId, 2);
  return bytes;
}

/** Returns undefined if the packet would be longer than `bytesMax`. MQTT 3.1.1 leaves the properties out. */
export function encodePublish(version: Version, message: Message, bytesMax: number): Buffer | undefined {
  const { topic, qos, properties, payload, expirySeconds } = message;
  const blockBytes = properties.length + (expirySeconds < 0 ? 0 : 5);
  const propertyBytes = version === 5 ? variableIntegerBytes(blockBytes) + blockBytes : 0;
  const bodyBytes = 2 + topic.length + (qos > 0 ? 2 : 0) + propertyBytes + payload.length;
  const packetBytes = 1 + variableIntegerBytes(bodyBytes) + bodyBytes;
  if (packetBytes > bytesMax) return undefined;
  const bytes = Buffer.allocUnsafe(packetBytes);
  bytes[0] = (PUBLISH << 4) | (qos > 0 ? message.dup << 3 : 0) | (qos << 1) | message.retain;
  let at = bytes.writeUInt16BE(topic.length, writeVariableInteger(bytes, 1, bodyBytes));
  at += topic.copy(bytes, at);
  if (qos > 0) at = bytes.writeUInt16BE(message.packetId, at);
  if (version === 5) {
    at = writeVariableInteger(bytes, at, blockBytes);
    if (expirySeconds >= 0)
      at = bytes.writeUInt32BE(expirySeconds, bytes.writeUInt8(PROPERTY.messageExpiry, at));
    at += properties.copy(bytes, at);
  }
  payload.copy(bytes, at);
  return bytes;
}

interface ServerProperties {
  readonly numbers: ReadonlyMap<number, number>;
  readonly reason: string | undefined;
}

/** Reads the properties of a CONNACK, SUBACK or DISCONNECT, if the packet has any. */
function readProperties(reader: FieldReader): ServerProperties {
  const numbers = new Map<number, number>();
  let reason: string | undefined;
  const length = reader.more ? reader.variableInteger() : 0;
  for (const end = reader.at + length; reader.more && reader.at < end;) {
    const identifier = reader.u8();
    if (BYTE_PROPERTIES.includes(identifier)) numbers.set(identifier, reader.u8());
    else if (U16_PROPERTIES.includes(identifier)) numbers.set(identifier, reader.u16());
    else if (U32_PROPERTIES.includes(identifier)) numbers.set(identifier, reader.u32());
    else if (identifier === PROPERTY.reasonString) reason = reader.binary().toString();
    else if (identifier !== PROPERTY.userProperty) reader.binary();
    else for (let strings = 0; strings < 2; strings++) reader.binary();
  }
  return { numbers, reason };
}

/** Returns undefined for a malformed packet. A server without MQTT 5 refuses it with a CONNACK of MQTT 3.1.1. */
export function decodeConnack(body: Buffer): Connack | undefined {
  const reader = new FieldReader(body, 0, body.length);
  const sessionPresent = (reader.u8() & 1) === 1;
  const code = reader.u8();
  const { numbers, reason } = readProperties(reader);
  if (reader.violation !== null) return undefined;
  return {
    reasonCode: RETURN_CODES[code] ?? code,
    reason,
    sessionPresent,
    receiveMax: numbers.get(PROPERTY.receiveMax) || 0xffff,
    qosMax: numbers.get(QOS_MAX) ?? 2,
    retainAvailable: numbers.get(RETAIN_AVAILABLE) !== 0,
    packetBytesMax: numbers.get(PROPERTY.packetBytesMax) || Number.POSITIVE_INFINITY,
    keepAliveSeconds: numbers.get(SERVER_KEEP_ALIVE),
  };
}

/** Returns the reason codes of a SUBACK or UNSUBACK. */
export function decodeReasonCodes(version: Version, body: Buffer): Buffer {
  const reader = new FieldReader(body, 0, body.length);
  reader.u16();
  if (version === 5) readProperties(reader);
  return reader.violation === null ? body.subarray(reader.at) : NO_BYTES;
}

export function decodeDisconnect(body: Buffer): Pick<Connack, 'reasonCode' | 'reason'> {
  const reader = new FieldReader(body, 0, body.length);
  const reasonCode = reader.more ? reader.u8() : 0;
  return { reasonCode, reason: readProperties(reader).reason };
}

const REASON_LENGTH_MAX = 120;

/** Returns words such as `not authorized (0x87)`, followed by the server's reason string. */
export function reasonText(reasonCode: number, reason?: string): string {
  const name = Object.entries(REASON).find(([, code]) => code === reasonCode)?.[0] ?? 'unknownReason';
  const words = name.replace(/[A-Z]/g, letter => ` ${letter.toLowerCase()}`);
  const more = reason ? `: ${reason.slice(0, REASON_LENGTH_MAX)}` : '';
  return `${words} (0x${reasonCode.toString(16).padStart(2, '0')})${more}`;
}
