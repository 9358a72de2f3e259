import { createHash, hash } from 'node:crypto';

/** Returns the SHA-256 of some bytes within a scope. The scope must not contain U+0000. */
export function digestOf(scope: string, bytes: Uint8Array): Uint8Array {
  return createHash('sha256').update(`${scope}\0`).update(bytes).digest();
}

/** V8 copies a slice of up to 12 characters. A longer one would keep the whole digest in memory. */
const SHORT_LENGTH = 12;

/** Returns the first 72 bits of the SHA-256 of a text within a scope, in base64url. */
export function shortDigestOf(scope: string, text: string): string {
  return hash('sha256', `${scope}\0${text}`, 'base64url').slice(0, SHORT_LENGTH);
}
