/** Encodes arrays in PostgreSQL's binary format. The library would write them as text, which takes both sides far more CPU. */
import { ByteWriter } from '../../../common/base/bytes.js';
import { writeUtf8 } from '../../../common/base/short-text.js';

/** The object ids of the elements' types. */
const TEXT = 25;
const BYTEA = 17;
const NULL_LENGTH = -1;

export function textArray(values: readonly (string | null)[]): Buffer {
  const writer = begin(TEXT, values.length);
  for (const value of values) {
    writer.reserve(4 + 3 * (value?.length ?? 0));
    const start = writer.length + 4;
    writer.length = value === null ? start : writeUtf8(value, writer.bytes, start);
    writer.bytes.writeInt32BE(value === null ? NULL_LENGTH : writer.length - start, start - 4);
  }
  return writer.view();
}

export function byteaArray(values: readonly Uint8Array[]): Buffer {
  const writer = begin(BYTEA, values.length);
  for (const value of values) int32(writer, value.length).raw(value);
  return writer.view();
}

/** Writes the number of dimensions, a flag for nulls that the server ignores, the type, the length and the lower bound. */
function begin(type: number, length: number): ByteWriter {
  return [1, 0, type, length, 1].reduce(int32, new ByteWriter(64 * length + 64));
}

function int32(writer: ByteWriter, value: number): ByteWriter {
  writer.reserve(4);
  writer.length = writer.bytes.writeInt32BE(value, writer.length);
  return writer;
}
