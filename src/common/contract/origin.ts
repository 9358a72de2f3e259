/**
 * The publisher of a message, which travels and is stored with it if a tap matches its topic (mqtt/dispatch/taps.ts). A flag
 * of the frame or record announces it, so a client can neither forge it nor receive it. A retained message has one, without
 * the user, only if its connection has had a subscription with No Local (mqtt/retained/feed-output.ts).
 *
 * It precedes the message's properties, and is encoded as a user property whose name is the client id and whose value is
 * the user.
 */
export interface Origin {
  /** Empty for a message of the API or of the broker. */
  readonly clientId: string;
  /** Empty for an anonymous client. */
  readonly user: string;
}

const USER_PROPERTY = 0x26;
/** A login server may name a longer user than an MQTT string can hold. A character has at most three bytes per unit. */
export const USER_LENGTH_MAX = 0xffff / 3;

export function encodeOrigin({ clientId, user }: Origin): Buffer {
  return encodeUserProperty(clientId, user.slice(0, USER_LENGTH_MAX));
}

export function encodeUserProperty(name: string, value: string): Buffer {
  const nameBytes = Buffer.byteLength(name);
  const valueBytes = Buffer.byteLength(value);
  const bytes = Buffer.alloc(5 + nameBytes + valueBytes);
  bytes[0] = USER_PROPERTY;
  bytes.write(name, bytes.writeUInt16BE(nameBytes, 1));
  bytes.write(value, bytes.writeUInt16BE(valueBytes, 3 + nameBytes));
  return bytes;
}

export function clientIdOfOrigin(bytes: Buffer): string {
  return bytes.toString('utf8', 3, 3 + bytes.readUInt16BE(1));
}

export function decodeOrigin(bytes: Buffer): Origin {
  return { clientId: clientIdOfOrigin(bytes), user: bytes.toString('utf8', 5 + bytes.readUInt16BE(1)) };
}

/** Returns the offset behind the origin that begins at `start`. It is NaN if the bytes end within a length. */
export function originEnd(bytes: Uint8Array, start: number): number {
  const valueAt = start + 3 + bytes[start + 1]! * 256 + bytes[start + 2]!;
  return valueAt + 2 + bytes[valueAt]! * 256 + bytes[valueAt + 1]!;
}
