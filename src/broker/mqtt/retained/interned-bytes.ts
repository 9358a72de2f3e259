import { copyAll } from '../../../common/base/word-copy.js';
import { hashBytes, hashKeys } from '../../../common/topic/hash.js';

const ENTRIES_MAX = 4096; // @tiny 1 4
/** The key covers this many bytes at the start, in the middle and at the end. A collision only costs a copy. */
const SAMPLE_BYTES = 64;
const KEYS = hashKeys(0);

/**
 * The copies that this thread may still hold. A key that was seen only once has null, because a weak reference would
 * keep every message of a stream until the next full collection.
 */
const copies = new Map<number, WeakRef<Buffer> | null>();

/**
 * Returns a copy of large bytes in a buffer of its own, which must never be changed. A copy is shared once the same
 * bytes have been seen twice. A fleet's sessions each fetch the same retained message from the store, at different times.
 */
export function intern(bytes: Uint8Array): Buffer {
  const key = keyOf(bytes);
  const entry = copies.get(key);
  const known = entry?.deref();
  if (known?.equals(bytes)) return known;
  const copy = Buffer.allocUnsafeSlow(bytes.length);
  copyAll(bytes, copy, 0);
  if (copies.size === ENTRIES_MAX) copies.clear();
  copies.set(key, entry === undefined ? null : new WeakRef(copy));
  return copy;
}

function keyOf(bytes: Uint8Array): number {
  const length = Math.min(SAMPLE_BYTES, bytes.length);
  let key = bytes.length;
  for (let half = 0; half <= 2; half++) {
    const start = ((bytes.length - length) * half) >> 1;
    key = Math.imul(key, 31) ^ hashBytes(KEYS, bytes, start, start + length);
  }
  return key;
}
