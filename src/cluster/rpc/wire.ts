import type { Codec } from './service.js';

/** The result of decoding a malformed body. */
export const MALFORMED = Symbol('malformed');
export const TOO_LARGE = Symbol('too large');

/**
 * Converts between values and the bodies of calls: bytes for another process, and the values themselves within this one.
 * Nothing else differs, so a caller cannot tell where the server runs.
 */
export interface Wire {
  encode<T>(codec: Codec<T>, value: T, bytesMax: number): unknown;
  decode<T>(codec: Codec<T>, body: unknown, bytesMax: number): T | typeof MALFORMED;
  /** Returns the size of an encoded body, or 0 if it is unknown. */
  sizeOf(body: unknown): number;
}

export const VALUES: Wire = {
  encode: (_codec, value) => value,
  decode: <T>(_codec: Codec<T>, body: unknown) => body as T,
  sizeOf: () => 0,
};

export const BYTES: Wire = {
  encode(codec, value, bytesMax) {
    const bytes = codec.encode(value);
    return bytes.length > bytesMax ? TOO_LARGE : bytes;
  },

  decode(codec, body, bytesMax) {
    const bytes = body as Uint8Array;
    if (bytes.length > bytesMax) return MALFORMED;
    const value = codec.decode(bytes);
    return value === undefined ? MALFORMED : value;
  },

  sizeOf: body => (body as Uint8Array).length,
};
