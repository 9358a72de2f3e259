/**
 * Tenants, client ids and topics are short, nearly always ASCII, and often repeated. Up to this length, a loop is faster
 * than a call into the engine's UTF-8 codec.
 */
const SHORT_MAX = 48;
const RECENT = new Array<string>(512).fill('');

/** Writes like `bytes.write(text, at)` and returns the end position. `bytes` needs three bytes per code unit. */
export function writeUtf8(text: string, bytes: Buffer, at: number): number {
  const { length } = text;
  if (length <= SHORT_MAX) {
    let all = 0;
    for (let i = 0; i < length; i++) all |= bytes[at + i] = text.charCodeAt(i);
    if (all < 0x80) return at + length;
  }
  return at + bytes.write(text, at, 'utf8');
}

/** Decodes UTF-8. A recently read name returns the same string object, which a Map need not hash again. */
export function readUtf8(bytes: Uint8Array, start: number, end = bytes.length): string {
  if (end - start > SHORT_MAX) return decode(bytes, start, end);
  let hash = 0;
  let all = 0;
  for (let at = start; at < end; at++) {
    hash = (Math.imul(hash, 31) + bytes[at]!) | 0;
    all |= bytes[at]!;
  }
  if (all >= 0x80) return decode(bytes, start, end);
  const slot = hash & (RECENT.length - 1);
  if (!isSpelledBy(RECENT[slot]!, bytes, start, end)) RECENT[slot] = decode(bytes, start, end);
  return RECENT[slot]!;
}

function isSpelledBy(text: string, bytes: Uint8Array, start: number, end: number): boolean {
  if (text.length !== end - start) return false;
  for (let at = start; at < end; at++) if (text.charCodeAt(at - start) !== bytes[at]) return false;
  return true;
}

function decode(bytes: Uint8Array, start: number, end: number): string {
  const buffer = Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  return buffer.toString('utf8', start, end);
}
