export type NativeCrc32c = (bytes: Uint8Array, seed: number) => number;

/** Below this size, the call of native code costs more than it saves. */
const NATIVE_BYTES_MIN = 512;
let native: NativeCrc32c | undefined;

/** CRC-32C (Castagnoli), the checksum of stored records. */
export function crc32c(bytes: Uint8Array, start: number, end: number, seed = 0): number {
  if (end - start < NATIVE_BYTES_MIN || native === undefined) return byTables(bytes, start, end, seed);
  return native(bytes.subarray(start, end), seed >>> 0);
}

/** Adopts a faster function for long inputs. It returns false, and does not, if that function fails a sample. */
export function useNativeCrc32c(candidate: NativeCrc32c): boolean {
  const [sample, seed] = [new Uint8Array(TABLES.buffer, 1), POLYNOMIAL_REVERSED];
  if (candidate(sample, seed) !== byTables(sample, 0, sample.length, seed)) return false;
  native = candidate;
  return true;
}

/**
 * Takes eight bytes a step over eight tables (the slicing-by-8 method of Kounavis and Berry, "Novel Table Lookup-Based
 * Algorithms for High-Performance CRC Generation").
 */
function byTables(bytes: Uint8Array, start: number, end: number, seed: number): number {
  let crc = ~seed;
  let at = start;
  for (; at + 8 <= end; at += 8) {
    const low = crc ^ (bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24));
    crc =
      TABLES[1792 + (low & 255)]! ^
      TABLES[1536 + ((low >>> 8) & 255)]! ^
      TABLES[1280 + ((low >>> 16) & 255)]! ^
      TABLES[1024 + (low >>> 24)]! ^
      TABLES[768 + bytes[at + 4]!]! ^
      TABLES[512 + bytes[at + 5]!]! ^
      TABLES[256 + bytes[at + 6]!]! ^
      TABLES[bytes[at + 7]!]!;
  }
  for (; at < end; at++) crc = TABLES[(crc ^ bytes[at]!) & 255]! ^ (crc >>> 8);
  return ~crc >>> 0;
}

const POLYNOMIAL_REVERSED = 0x82f63b78;
const TABLES = tables();

function tables(): Int32Array {
  const out = new Int32Array(8 * 256);
  for (let byte = 0; byte < 256; byte++) {
    let crc = byte;
    for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? (crc >>> 1) ^ POLYNOMIAL_REVERSED : crc >>> 1;
    out[byte] = crc;
  }
  for (let at = 256; at < out.length; at++) {
    const previous = out[at - 256]!;
    out[at] = out[previous & 255]! ^ (previous >>> 8);
  }
  return out;
}
