/** Converts the packets of the model clients to and from those of mqtt-packet. */
import { generate } from 'mqtt-packet';
import type { AnyPacket } from '../../unit/broker/mqtt/fake-socket.js';
import type { Packet, Publish } from './link.js';

const RECEIVE_MAX = 20;
/** The members of the group with turnover take few messages at once, so that others stay unsent while they hang. */
const MEMBER_RECEIVE_MAX = 2;
/** Subscriptions ask for no retained messages, because clients look those up separately. */
const NO_RETAINED = 2;

export function toMqtt(clientId: string, packet: Packet): AnyPacket {
  const { kind: cmd } = packet;
  if (cmd === 'connect') {
    const properties = {
      sessionExpiryInterval: packet.expiry,
      receiveMaximum: clientId.endsWith('k') ? MEMBER_RECEIVE_MAX : RECEIVE_MAX,
    };
    const will = packet.will && {
      topic: packet.will.topic,
      payload: packet.will.text,
      qos: 2,
      retain: packet.will.retain,
      properties: { willDelayInterval: packet.will.delaySeconds },
    };
    return {
      cmd,
      protocolVersion: 5,
      clientId,
      username: packet.tenant,
      clean: packet.clean,
      keepalive: 0,
      properties,
      will,
    };
  }
  const messageId = 'id' in packet ? packet.id : undefined;
  if (cmd === 'publish') {
    const { qos, topic, text: payload, retain, via } = packet;
    const contentType = paddedVia(payload!, via!);
    return { cmd, messageId, qos, topic, payload, retain, properties: { contentType } };
  }
  if (cmd === 'subscribe')
    return { cmd, messageId, subscriptions: [{ topic: packet.filter, qos: packet.qos, rh: NO_RETAINED }] };
  if (cmd === 'unsubscribe') return { cmd, messageId, unsubscriptions: [packet.filter] };
  return { cmd, messageId, reasonCode: 0 };
}

/** Some messages are large enough to be stored as bodies when they take several chunks. */
function paddedVia(text: string, via: number): string {
  return `${via}`.padEnd(/[147]$/.test(text) ? 256 : 0);
}

/** Encodes adjacent packets. `via` is the second line of each payload, because a batch for other nodes has no properties. */
export function encodeBatch(messages: readonly Publish[]): Buffer {
  const packets = messages.map(({ id, topic, text, via }): AnyPacket => {
    return { cmd: 'publish', messageId: id, qos: 1, topic, payload: `${text}\n${paddedVia(text, via)}` };
  });
  return Buffer.concat(packets.map(packet => generate(packet, { protocolVersion: 5 })));
}

export function fromMqtt(packet: AnyPacket): Packet {
  const { cmd: kind, messageId: id, reasonCode, qos, topic, retain, dup } = packet;
  if (kind === 'connack') return { kind, ok: reasonCode === 0, present: packet.sessionPresent };
  if (kind === 'publish') {
    const [text, via = packet.properties?.contentType] = `${packet.payload}`.split('\n');
    return { kind, id, qos, topic, text: text!, retain, dup, via: Number(via) };
  }
  return { kind, id, isRefused: reasonCode >= 0x80 };
}
