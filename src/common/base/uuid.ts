/** The ids of messages in sinks and in the archive: UUIDs of version 8 (RFC 9562) that sort by time, and then by a number. */

export const UUID_BYTES = 16;
/** An id has this many bits of its number. */
export const NUMBER_BITS = 40;

/** Writes 48 bits of the time, the number, and 32 bits of `source`, which keeps the ids of several writers apart. */
export function writeUuid(words: DataView, at: number, timeMs: number, number: number, source: number): void {
  words.setUint16(at, timeMs / 2 ** 32);
  words.setUint32(at + 2, timeMs);
  words.setUint16(at + 6, 0x8000 | ((number / 2 ** 28) & 0xfff));
  words.setUint32(at + 8, 0x8000_0000 + (number % 2 ** 28));
  words.setUint32(at + 12, source);
}

/** Returns the usual text of a UUID that is given as 32 hexadecimal digits. */
export function uuidText(hex: string): string {
  return `${hex.slice(0, 8)}-${hex.slice(8, 12)}-${hex.slice(12, 16)}-${hex.slice(16, 20)}-${hex.slice(20)}`;
}
