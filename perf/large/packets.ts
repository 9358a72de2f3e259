/** The frequent packets of `npm run perf -- large`. A general codec would take more CPU time than a node does. */
import type { Socket } from 'node:net';
import type { ByteWriter } from '../../src/common/base/bytes.js';

export const PACKET = { PUBLISH: 3, PUBACK: 4 } as const;
const QOS_1 = 2;

/** Passes each packet of a socket to `visit`, with the offset of its body, and calls `visited` after each read. */
export function onPackets(
  socket: Socket,
  visit: (type: number, packet: Buffer, bodyAt: number) => void,
  visited: () => void,
): void {
  let rest: Buffer = Buffer.alloc(0);
  socket.on('data', (data: Buffer) => {
    rest = rest.length === 0 ? data : Buffer.concat([rest, data]);
    for (let at = 1, length = 0; at < rest.length;) {
      length += (rest[at]! & 127) << (7 * (at - 1));
      if (rest[at++]! > 127) continue;
      if (at + length > rest.length) break;
      visit(rest[0]! >> 4, rest.subarray(0, at + length), at);
      rest = rest.subarray(at + length);
      [at, length] = [1, 0];
    }
    visited();
  });
}

/** Writes a PUBLISH of MQTT 5 at QoS 1. The topic must be short and in ASCII. */
export function writePublish(writer: ByteWriter, topic: string, packetId: number, payload: Buffer): void {
  writer.u8((PACKET.PUBLISH << 4) | QOS_1);
  for (let left = topic.length + payload.length + 5; left > 0; left >>= 7)
    writer.u8(left > 127 ? left | 128 : left);
  writer.u8(0).u8(topic.length).raw(Buffer.from(topic));
  writer
    .u8(packetId >> 8)
    .u8(packetId)
    .u8(0)
    .raw(payload);
}

/** Writes the PUBACK for a PUBLISH of MQTT 3 at QoS 1, and returns its payload. */
export function acknowledge(writer: ByteWriter, packet: Buffer, bodyAt: number): Buffer {
  const idAt = bodyAt + 2 + packet.readUInt16BE(bodyAt);
  writer
    .u8(PACKET.PUBACK << 4)
    .u8(2)
    .raw(packet, idAt, idAt + 2);
  return packet.subarray(idAt + 2);
}
