import { createHash } from 'node:crypto';

/** Returns the SHA-256 of some bytes within a scope. The scope must not contain U+0000. */
export function digestOf(scope: string, bytes: Uint8Array): Uint8Array {
  return createHash('sha256').update(`${scope}\0`).update(bytes).digest();
}
