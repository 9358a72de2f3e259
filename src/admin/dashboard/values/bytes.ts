import { escapedText } from '../../../common/clients/payload-text.js';

/** A payload, or its beginning. */
export interface PayloadBytes {
  readonly bytes: Uint8Array;
  readonly length: number;
}

export function payloadOf(message: {
  readonly payloadBase64?: string | undefined;
  readonly payloadBytes?: number | undefined;
}): PayloadBytes {
  const bytes = Uint8Array.fromBase64(message.payloadBase64 ?? '');
  return { bytes, length: message.payloadBytes ?? bytes.length };
}

export function isCut({ bytes, length }: PayloadBytes): boolean {
  return bytes.length < length;
}

export function cut({ bytes, length }: PayloadBytes, bytesMax: number): PayloadBytes {
  return { bytes: bytes.subarray(0, bytesMax), length };
}

/** Returns a payload as text, or undefined if it is binary. If it is cut, its last character may be partial. */
export function textOf(payload: PayloadBytes): string | undefined {
  try {
    const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
    const text = decoder.decode(payload.bytes, { stream: isCut(payload) });
    return /[^\P{Cc}\t\n\r]/u.test(text) ? undefined : text;
  } catch {
    return undefined;
  }
}

/** Like `textOf`, but a text may have a few other bytes, which are written as escapes. */
export function shownTextOf(payload: PayloadBytes): string | undefined {
  return textOf(payload) ?? escapedText(payload.bytes);
}

export function hexOf(bytes: Uint8Array): string {
  return Array.from(bytes, byte => byte.toString(16).padStart(2, '0')).join(' ');
}

/** Converts pairs of hexadecimal digits to Base64. Returns undefined if the text is anything else. */
export function base64OfHex(text: string): string | undefined {
  if (!/^\s*([\da-f]{2}\s*)*$/i.test(text)) return undefined;
  return Uint8Array.fromHex(text.replace(/\s/g, '')).toBase64();
}
