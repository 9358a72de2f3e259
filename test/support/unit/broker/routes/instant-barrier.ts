import { ByteReader, ByteWriter } from '../../../../../src/common/base/bytes.js';
import { beginRangeEvent, RANGE_EVENT } from '../../../../../src/common/contract/range-sets.js';
import type { StoreRanges } from '../../../../../src/storage/store/store.js';

/** Plays the match thread for a ROUTES_RANGE of a store under test: every barrier ends at once. */
export function passBarrier(ranges: StoreRanges, matchPeer: number, body: Uint8Array): void {
  const reader = new ByteReader(body);
  const [event, set] = [reader.u8(), reader.u32()];
  if (event !== RANGE_EVENT.AWAIT && event !== RANGE_EVENT.AWAIT_ALL) return;
  const { bytes, length } = beginRangeEvent(new ByteWriter(16), RANGE_EVENT.SEEN, set).u32(reader.u32());
  ranges.handle(matchPeer, bytes, 0, length);
}
