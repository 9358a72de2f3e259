import { createHash, pbkdf2Sync, timingSafeEqual } from 'node:crypto';
import { createRequire } from 'node:module';
import { verifySync } from '@node-rs/argon2';
import { type ForeignHash, parseForeignHash } from '../foreign-hashes.js';

const SHA512_BYTES = 64;

/** Runs {@link isPasswordOfSync}, usually on another thread. */
export type PasswordCheck = (hash: string, password: Uint8Array) => boolean | Promise<boolean>;

/**
 * Whether `password` is the one of a line of the password file: argon2id, or what mosquitto_passwd writes, which is
 * `$7$ITERATIONS$SALT$HASH` (PBKDF2 with SHA-512) and up to mosquitto 1.6 `$6$SALT$HASH` (SHA-512 of password and salt).
 * A stored user may also have a hash of foreign-hashes.ts.
 */
export function isPasswordOfSync(hash: string, password: Uint8Array): boolean {
  const foreign = parseForeignHash(hash);
  if (foreign !== undefined) return isPasswordOfForeign(hash, foreign, password);
  const [, kind, ...parts] = hash.split('$') as [string, string, ...string[]];
  if (kind !== '7' && kind !== '6') return verifySync(hash, password);
  const wanted = Buffer.from(parts.at(-1)!, 'base64');
  const salt = Buffer.from(parts.at(-2)!, 'base64');
  const found =
    kind === '7'
      ? pbkdf2Sync(password, salt, Number(parts[0]), SHA512_BYTES, 'sha512')
      : createHash('sha512').update(password).update(salt).digest();
  return timingSafeEqual(found, wanted);
}

function isPasswordOfForeign(text: string, hash: ForeignHash, password: Uint8Array): boolean {
  if (hash.kind === 'bcrypt') {
    // Only a thread that meets such a hash loads the library.
    const bcrypt: { compareSync(password: string, hash: string): boolean } = createRequire(import.meta.url)(
      'bcryptjs',
    );
    return bcrypt.compareSync(Buffer.from(password).toString(), text);
  }
  const { digest, salt, wanted } = hash;
  if (hash.kind === 'pbkdf2')
    return timingSafeEqual(pbkdf2Sync(password, salt, hash.iterations, wanted.length, digest), wanted);
  const salted = Buffer.concat(hash.kind === 'prefix' ? [salt, password] : [password, salt]);
  return timingSafeEqual(createHash(digest).update(salted).digest(), wanted);
}
