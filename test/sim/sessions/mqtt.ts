/** Converts the packets of the model clients to and from those of mqtt-packet. */
import type { AnyPacket } from '../../mqtt/fake-peer.js';
import type { Packet } from './link.js';

const RECEIVE_MAX = 20;
/** The members of the group with turnover take few messages at once, so that others stay unsent while they hang. */
const MEMBER_RECEIVE_MAX = 2;
/** Subscriptions ask for no retained messages, because clients look those up separately. */
const NO_RETAINED = 2;

export function toMqtt(clientId: string, packet: Packet): AnyPacket {
  const { kind: cmd, id: messageId, qos, filter } = packet;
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
  if (cmd === 'publish') {
    const { topic, text: payload, retain, via } = packet;
    // Some messages are large enough to be stored as bodies when they take several chunks.
    const contentType = `${via}`.padEnd(/[147]$/.test(payload!) ? 256 : 0);
    return { cmd, messageId, qos, topic, payload, retain, properties: { contentType } };
  }
  if (cmd === 'subscribe')
    return { cmd, messageId, subscriptions: [{ topic: filter, qos, rh: NO_RETAINED }] };
  if (cmd === 'unsubscribe') return { cmd, messageId, unsubscriptions: [filter] };
  return { cmd, messageId, reasonCode: 0 };
}

export function fromMqtt(packet: AnyPacket): Packet {
  const { cmd: kind, messageId: id, reasonCode, qos, topic, retain, dup } = packet;
  if (kind === 'connack') return { kind, ok: reasonCode === 0, present: packet.sessionPresent };
  if (kind === 'publish')
    return {
      kind,
      id,
      qos,
      topic,
      text: `${packet.payload}`,
      retain,
      dup,
      via: Number(packet.properties?.contentType),
    };
  return { kind, id, isRefused: reasonCode >= 0x80 };
}
