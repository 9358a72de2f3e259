import { isWholeHash } from './credentials.js';

/**
 * The forms of the password hashes that stored users bring from other systems. SALT and HASH are in hexadecimal.
 *
 *     $2b$COST$…                              bcrypt, also $2a$ and $2y$
 *     $sha256$prefix$SALT$HASH                a digest of the salt and the password; with `suffix` the salt comes last
 *     $pbkdf2-sha256$ITERATIONS$SALT$HASH
 */

export const DIGEST_BYTES = { md5: 16, sha1: 20, sha224: 28, sha256: 32, sha384: 48, sha512: 64 } as const;
export type Digest = keyof typeof DIGEST_BYTES;

const DIGESTS = ['sha', ...Object.keys(DIGEST_BYTES)];
export const HASH_ALGORITHMS = ['plain', 'bcrypt', ...DIGESTS, ...DIGESTS.map(digest => `pbkdf2-${digest}`)];
export const SALT_POSITIONS = ['prefix', 'suffix', 'disable'];

/** The way in which the secrets were made, as the options of `users import` name it. */
export interface Scheme {
  readonly hash?: string | undefined;
  readonly salt?: string | undefined;
  readonly iterations?: number | undefined;
}

export type ForeignHash =
  | { readonly kind: 'bcrypt' }
  | (Salted & { readonly kind: 'prefix' | 'suffix' })
  | (Salted & { readonly kind: 'pbkdf2'; readonly iterations: number });

interface Salted {
  readonly digest: Digest;
  readonly salt: Buffer;
  readonly wanted: Buffer;
}

/** A cost above 15 would occupy a thread for many seconds at each login. */
const BCRYPT = /^\$2[aby]\$(0[4-9]|1[0-5])\$[./A-Za-z\d]{53}$/;
const SALTED =
  /^\$(?:(\w+)\$(prefix|suffix)|pbkdf2-(\w+)\$([1-9]\d{0,6}))\$((?:[\da-f]{2}){0,256})\$((?:[\da-f]{2}){16,128})$/;

/** Returns undefined unless the text is a whole hash in one of the forms. */
export function parseForeignHash(text: string): ForeignHash | undefined {
  if (BCRYPT.test(text)) return { kind: 'bcrypt' };
  const [, simple, position, derived, iterations, salt, hash] = SALTED.exec(text) ?? [];
  const digest = (simple ?? derived) as Digest;
  if (!Object.hasOwn(DIGEST_BYTES, digest)) return undefined;
  const parts = { digest, salt: Buffer.from(salt!, 'hex'), wanted: Buffer.from(hash!, 'hex') };
  if (derived !== undefined) return { kind: 'pbkdf2', iterations: Number(iterations), ...parts };
  return parts.wanted.length === DIGEST_BYTES[digest]
    ? { kind: position as 'prefix' | 'suffix', ...parts }
    : undefined;
}

export function isUserHash(hash: string): boolean {
  return isWholeHash(hash) || parseForeignHash(hash) !== undefined;
}
