import { VarintReader } from '../../../src/base/varint.js';
import { ITEM, readFrameHead } from '../../../src/kv/replicated/frames.js';

/**
 * Returns the size of a frame on the simulated network. RUNS items do not count: sizes decide transit times, and the
 * regressions were found without these few bytes.
 */
export function frameSize(frame: Uint8Array): number {
  const reader = new VarintReader(frame);
  readFrameHead(reader);
  let size = frame.length;
  while (reader.remaining > 0) {
    const before = reader.remaining;
    const kind = reader.byte();
    reader.number();
    reader.blob();
    if (kind === ITEM.RUNS) size -= before - reader.remaining;
  }
  return size;
}
