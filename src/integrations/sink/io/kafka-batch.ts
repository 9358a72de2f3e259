/**
 * Encodes a record batch of version 2, as "Message Format" in Kafka's manual describes it. The library's encoder allocates a buffer for
 * every field, and takes several times the CPU for a record with eight headers.
 */
import { crc32c } from '@platformatic/kafka';
import { ByteWriter } from '../../../common/base/bytes.js';
import { writeUtf8 } from '../../../common/base/short-text.js';

export interface KafkaRecord {
  readonly key: Buffer;
  readonly value: Buffer;
  readonly timestamp: number;
  readonly headers: readonly (readonly [name: string, value: string])[];
}

/** The offsets of the fields before the records. The base offset, the leader epoch and the attributes stay 0. */
const AT = {
  LENGTH: 8,
  MAGIC: 16,
  CRC: 17,
  ATTRIBUTES: 21,
  LAST_OFFSET_DELTA: 23,
  FIRST_TIMESTAMP: 27,
  MAX_TIMESTAMP: 35,
  PRODUCER: 43,
  COUNT: 57,
  RECORDS: 61,
} as const;

/** The batch has no producer id, so it is neither idempotent nor a part of a transaction. */
export function encodeRecordBatch(records: readonly KafkaRecord[]): Buffer {
  const firstMs = records[0]!.timestamp;
  const batch = new ByteWriter(256 * records.length).raw(Buffer.alloc(AT.RECORDS));
  const record = new ByteWriter();
  let maxMs = firstMs;
  for (const [offset, { key, value, timestamp, headers }] of records.entries()) {
    maxMs = Math.max(maxMs, timestamp);
    varint(record.reset().u8(0), timestamp - firstMs);
    varint(record, offset);
    varint(record, key.length).raw(key);
    varint(record, value.length).raw(value);
    varint(record, headers.length);
    for (const [name, text] of headers) string(string(record, name), text);
    varint(batch, record.length).raw(record.bytes, 0, record.length);
  }
  const bytes = batch.view();
  bytes.writeInt32BE(bytes.length - AT.LENGTH - 4, AT.LENGTH);
  bytes[AT.MAGIC] = 2;
  bytes.writeInt32BE(records.length - 1, AT.LAST_OFFSET_DELTA);
  bytes.writeBigInt64BE(BigInt(firstMs), AT.FIRST_TIMESTAMP);
  bytes.writeBigInt64BE(BigInt(maxMs), AT.MAX_TIMESTAMP);
  bytes.fill(0xff, AT.PRODUCER, AT.COUNT);
  bytes.writeInt32BE(records.length, AT.COUNT);
  bytes.writeUInt32BE(crc32c(bytes.subarray(AT.ATTRIBUTES)), AT.CRC);
  return bytes;
}

/** Writes a signed number in zigzag encoding. A difference of times may exceed the 32 bits of bitwise operators. */
function varint(writer: ByteWriter, value: number): ByteWriter {
  let rest = value < 0 ? -2 * value - 1 : 2 * value;
  for (; rest >= 0x80; rest = Math.floor(rest / 0x80)) writer.u8(0x80 | (rest % 0x80));
  return writer.u8(rest);
}

function string(writer: ByteWriter, text: string): ByteWriter {
  const length = Buffer.byteLength(text);
  varint(writer, length).reserve(length);
  writer.length = writeUtf8(text, writer.bytes, writer.length);
  return writer;
}
