import { describe, expect, it } from 'vitest';
import { Decoder } from '../../../../src/broker/codec/decoder.js';
import { RecordingSink } from '../../../support/unit/broker/codec/recording-sink.js';

const LIMITS = { packetBytesMax: 100, connectBytesMax: 50 };

/** Returns the events that a decoder produces for the first bytes of a connection, given in these pieces. */
function begun(...pieces: (string | number[])[]) {
  const decoder = new Decoder(LIMITS);
  const sink = new RecordingSink();
  for (const piece of pieces) decoder.receive(Buffer.from(piece as number[]), sink);
  return { decoder, sink };
}

describe('the header of CONNECT', () => {
  it('may have DUP, QoS and RETAIN in MQTT 3.1, which says that they are not used', () => {
    for (const headerByte of [0x10, 0x11, 0x12, 0x18, 0x1f]) {
      const { sink } = begun([headerByte, 17, 0, 6], 'MQIsdp', [3, 2, 0, 10, 0, 3], 'old');
      expect(sink.events).toMatchObject([{ kind: 'control', packet: { version: 3, clientId: 'old' } }]);
    }
  });

  it('may have none in later versions [MQTT-2.1.3-1]', () => {
    const { sink } = begun([0x12, 13, 0, 4], 'MQTT', [4, 2, 0, 10, 0, 1], 'c');
    expect(sink.violations).toMatchObject([{ reasonCode: 0x81, clause: 'MQTT-2.1.3-1' }]);
  });

  it('leads to a refusal as soon as the version is known, if the packet is over the limit', () => {
    const protocols: [number, string, number][] = [
      [3, 'MQIsdp', 3],
      [5, 'MQTT', 5],
      [0, 'MQTT', 7],
    ];
    for (const [version, name, level] of protocols) {
      expect(begun([0x10, 49]).sink.violations).toEqual([]);
      const { decoder, sink } = begun([0x10, 49], [0, name.length], name, [level, 2, 0]);
      expect(sink.violations).toMatchObject([{ reasonCode: 0x95 }]);
      expect(decoder.version).toBe(version);
    }
  });
});
