/**
 * The *client filter* of a Parquet file is a Bloom filter of all its client ids. It lets the search for one device skip a
 * file without decoding the footer, which takes ten times as long as the rest. It ends the content (checked-file.ts):
 *
 *     u32 words, u32 number of words, "CLIENTS1"
 *
 * A key sets four bits of one word. A client has one key for the topics that begin with `$`, such as its events, and one for
 * the others. A file without the filter may have any client.
 */
import { crc32 } from 'node:zlib';
import type { RecordView } from '../record.js';
import type { CheckedReader } from './checked-file.js';

const MAGIC = Buffer.from('CLIENTS1');
const END_BYTES = 4 + MAGIC.length;
/** One in 200 files is then read in vain. */
const KEYS_PER_WORD = 2;
const DOLLAR = 0x24;

function keyOf(clientId: Uint8Array, isDollarTopic: boolean): number {
  return crc32(clientId, Number(isDollarTopic));
}

function bitsOf(key: number): number {
  const mixed = Math.imul(key ^ (key >>> 15), 0x85ebca6b);
  // A shift uses only the lowest five bits of its count.
  return (1 << (mixed >>> 27)) | (1 << (mixed >>> 22)) | (1 << (mixed >>> 17)) | (1 << (mixed >>> 12));
}

/** Returns the filter of the records at the offsets `starts`. */
export function clientFilterOf(view: RecordView, starts: readonly number[]): Buffer {
  const keys = new Set<number>();
  for (const start of starts) {
    const { bytes, topicStart, clientStart, userStart } = view.read(start);
    // A signed key needs no object on the heap.
    keys.add(keyOf(bytes.subarray(clientStart, userStart), bytes[topicStart] === DOLLAR) | 0);
  }
  const words = Math.ceil(keys.size / KEYS_PER_WORD);
  const filter = Buffer.alloc(4 * words + END_BYTES);
  for (const key of keys) {
    const at = 4 * ((key >>> 0) % words);
    filter.writeInt32LE(filter.readInt32LE(at) | bitsOf(key), at);
  }
  MAGIC.copy(filter, filter.writeUInt32LE(words, 4 * words));
  return filter;
}

/** Returns false only if a file has no message of this client that matches the topic filter. */
export function mayHaveClient(
  file: Pick<CheckedReader, 'bytes' | 'read'>,
  clientId: Uint8Array,
  topicFilter: string | undefined,
): boolean {
  const endAt = file.bytes - END_BYTES;
  const end = file.read(endAt, END_BYTES);
  if (!MAGIC.equals(end.subarray(4))) return true;
  const words = end.readUInt32LE();
  return (topicFilter === undefined ? [false, true] : [topicFilter.startsWith('$')]).some(isDollarTopic => {
    const key = keyOf(clientId, isDollarTopic);
    const word = file.read(endAt - 4 * (words - (key % words)), 4).readInt32LE();
    return (word & bitsOf(key)) === bitsOf(key);
  });
}
