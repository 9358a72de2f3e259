import { crc32 as byZlib } from 'node:zlib';

export type Crc32 = (bytes: Uint8Array, previous?: number) => number;

let fastest: Crc32 = byZlib;

/** CRC-32 (IEEE), the checksum of the values in a redo log. `previous` is that of the bytes before them. */
export function crc32(bytes: Uint8Array, previous = 0): number {
  return fastest(bytes, previous);
}

/** Adopts a faster function. It returns false, and does not, if that function fails a sample. */
export function useNativeCrc32(candidate: Crc32): boolean {
  const sample = Uint8Array.from({ length: 1000 }, (_, at) => at * at).subarray(1);
  if (candidate(sample, 0xfedc_ba98) !== byZlib(sample, 0xfedc_ba98)) return false;
  fastest = candidate;
  return true;
}
