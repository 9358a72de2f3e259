import { CheckedBuffer, MessageBuilder } from '../../common/schema/schema.js';
import type { Codec } from './service.js';

/** Converts between a value and a FlatBuffers table. */
export interface TableFormat<T> {
  /** Offset of the root table. */
  write(builder: MessageBuilder, value: T): number;
  /**
   * Returns undefined for a table that is not a valid value. Reads of malformed bytes throw, and the codec catches
   * that.
   */
  read(buffer: CheckedBuffer): T | undefined;
}

/** A larger builder is not kept after a large value. */
const BUILDER_BYTES_KEPT = 65_536;
const BUILDER_BYTES = 1_024;

/** Returns the codec for a request or response that has a schema. Each encoding returns a new buffer. */
export function table<T>({ write, read }: TableFormat<T>): Codec<T> {
  const buffer = new CheckedBuffer();
  let builder = new MessageBuilder(BUILDER_BYTES);
  return {
    encode(value) {
      builder.clear();
      builder.finish(write(builder, value));
      const bytes = builder.asUint8Array().slice();
      if (bytes.length > BUILDER_BYTES_KEPT) builder = new MessageBuilder(BUILDER_BYTES);
      return bytes;
    },
    decode: bytes => buffer.read(bytes, () => read(buffer)),
  };
}
