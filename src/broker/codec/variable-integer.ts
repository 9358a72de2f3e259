/** Reads the Variable Byte Integers of MQTT (MQTT 5, 1.5.5) without checking them. The loops that see every message do that inline. */

/** Returns the offset behind the integer at `start`. That lies beyond `bytes` if the integer is incomplete. */
export function endOfInteger(bytes: Uint8Array, start: number): number {
  let at = start;
  while (bytes[at]! >= 0x80) at++;
  return at + 1;
}

/** Returns the end of the bytes that follow their length at `start`, as the body of a packet and the properties do. */
export function endOfCounted(bytes: Uint8Array, start: number): number {
  const end = endOfInteger(bytes, start);
  let length = 0;
  for (let at = end - 1; at >= start; at--) length = (length << 7) | (bytes[at]! & 0x7f);
  return end + length;
}
