import { NO_BYTES } from '../../common/base/bytes.js';
import { readUtf8 } from '../../common/base/short-text.js';
import { isValidMqttUtf8 } from '../../common/base/utf8.js';
import { REASON, type Violation } from './codec.js';

/**
 * Reads the fields of one control packet, which is in `buffer` from `at` to `end`. The first error is kept in `violation`.
 * After it, every read returns 0, '' or no bytes and moves to the end, so a parser needs to check only once, at the end.
 * Loops must run while `more` is true.
 */
export class FieldReader {
  readonly buffer: Buffer;
  at: number;
  end: number;
  violation: Violation | null = null;

  constructor(buffer: Buffer, start: number, end: number) {
    this.buffer = buffer;
    this.at = start;
    this.end = end;
  }

  /** More fields follow, and nothing was wrong so far. */
  get more(): boolean {
    return this.at < this.end;
  }

  fail(reasonCode: number, clause: string, reason: string): void {
    this.violation ??= { reasonCode, clause, reason };
    this.end = this.at;
  }

  /** Malformed Packet: it cannot be read according to the specification. */
  malformed(clause: string, reason: string): void {
    this.fail(REASON.malformedPacket, clause, reason);
  }

  /** Records a Protocol Error: the packet is well-formed, but its content is not allowed. */
  illegal(clause: string, reason: string): void {
    this.fail(REASON.protocolError, clause, reason);
  }

  private take(count: number): number {
    const at = this.at;
    if (at + count > this.end) {
      this.malformed('MQTT-4.13.1-1', 'a field ends after its packet');
      return -1;
    }
    this.at = at + count;
    return at;
  }

  u8(): number {
    const at = this.take(1);
    return at < 0 ? 0 : this.buffer[at]!;
  }

  u16(): number {
    const at = this.take(2);
    return at < 0 ? 0 : (this.buffer[at]! << 8) | this.buffer[at + 1]!;
  }

  u32(): number {
    const at = this.take(4);
    return at < 0 ? 0 : this.buffer.readUInt32BE(at);
  }

  /** Variable Byte Integer: at most four bytes, and no more of them than needed [MQTT-1.5.5-1]. */
  variableInteger(): number {
    let value = 0;
    for (let shift = 0; shift <= 21; shift += 7) {
      const byte = this.u8();
      value |= (byte & 0x7f) << shift;
      if (byte >= 0x80) continue;
      if (byte === 0 && shift > 0) break;
      return value;
    }
    this.malformed('MQTT-1.5.5-1', 'a variable byte integer is too long');
    return 0;
  }

  /** UTF-8 Encoded String (MQTT 5, 1.5.4). `clause` is what demands UTF-8 of this very field. */
  string(clause: string): string {
    const length = this.u16();
    const at = this.take(length);
    if (at < 0 || length === 0) return '';
    if (!isValidMqttUtf8(this.buffer, at, at + length)) {
      this.malformed(clause, 'a string is not UTF-8, or contains U+0000');
      return '';
    }
    return readUtf8(this.buffer, at, at + length);
  }

  /** Returns a copy of a Binary Data field, because a control packet outlives the received chunk. */
  binary(): Buffer {
    const length = this.u16();
    const at = this.take(length);
    return at < 0 ? NO_BYTES : Buffer.from(this.buffer.subarray(at, at + length));
  }

  /** A Packet Identifier of a SUBSCRIBE or UNSUBSCRIBE. */
  packetId(): number {
    const id = this.u16();
    if (id === 0) this.illegal('MQTT-2.2.1-3', 'the packet identifier is 0');
    return id;
  }
}
