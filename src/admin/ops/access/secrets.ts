import { hash as digestOf, randomBytes, timingSafeEqual } from 'node:crypto';

const SECRET_BYTES = 32;

export function newSecret(): string {
  return randomBytes(SECRET_BYTES).toString('base64url');
}

/** Hashes a secret for storage. A fast hash is enough, because stored secrets are 256 random bits. */
export function hashOf(secret: string): string {
  return digestOf('sha256', secret);
}

/** Returns whether `given` is the secret with this hash, in a time that reveals nothing about either. */
export function isSecret(hash: string, given: string): boolean {
  return timingSafeEqual(Buffer.from(hash), Buffer.from(hashOf(given)));
}
