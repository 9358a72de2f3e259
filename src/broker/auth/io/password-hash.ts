import { createHash, pbkdf2, pbkdf2Sync, timingSafeEqual } from 'node:crypto';
import { createRequire } from 'node:module';
import { promisify } from 'node:util';
import { verify, verifySync } from '@node-rs/argon2';
import { type ForeignHash, parseForeignHash } from '../foreign-hashes.js';

/** Runs {@link isPasswordOfSync}, usually on another thread. */
export type PasswordCheck = (hash: string, password: Uint8Array) => boolean | Promise<boolean>;

/**
 * Whether `password` is the one of a line of the password file: argon2id, or what mosquitto_passwd writes, which is
 * `$7$ITERATIONS$SALT$HASH` (PBKDF2 with SHA-512) and up to mosquitto 1.6 `$6$SALT$HASH` (SHA-512 of password and salt).
 * A stored user may also have a hash of foreign-hashes.ts.
 */
export function isPasswordOfSync(text: string, password: Uint8Array): boolean {
  const hash = parseHash(text);
  if (hash === undefined) return verifySync(text, password);
  if (hash.kind === 'bcrypt') return bcrypt().compareSync(Buffer.from(password).toString(), text);
  const { digest, salt, wanted } = hash;
  if (hash.kind === 'pbkdf2')
    return timingSafeEqual(pbkdf2Sync(password, salt, hash.iterations, wanted.length, digest), wanted);
  const salted = Buffer.concat(hash.kind === 'prefix' ? [salt, password] : [password, salt]);
  return timingSafeEqual(createHash(digest).update(salted).digest(), wanted);
}

/** Like {@link isPasswordOfSync}, for the main thread, which a costly hash must not block. */
export async function isPasswordOf(text: string, password: string): Promise<boolean> {
  const hash = parseHash(text);
  if (hash === undefined) return verify(text, password).catch(() => false);
  if (hash.kind === 'bcrypt') return bcrypt().compare(password, text);
  if (hash.kind !== 'pbkdf2') return isPasswordOfSync(text, Buffer.from(password));
  const { digest, salt, iterations, wanted } = hash;
  return timingSafeEqual(await promisify(pbkdf2)(password, salt, iterations, wanted.length, digest), wanted);
}

/** Returns undefined for argon2id, whose library reads the text itself. */
function parseHash(text: string): ForeignHash | undefined {
  const [, kind, ...parts] = text.split('$');
  if (kind !== '7' && kind !== '6') return parseForeignHash(text);
  const [salt, wanted] = [Buffer.from(parts.at(-2)!, 'base64'), Buffer.from(parts.at(-1)!, 'base64')];
  const common = { digest: 'sha512', salt, wanted } as const;
  return kind === '7'
    ? { kind: 'pbkdf2', iterations: Number(parts[0]), ...common }
    : { kind: 'suffix', ...common };
}

/** Only a thread that meets such a hash loads the library. */
function bcrypt(): {
  compareSync(password: string, hash: string): boolean;
  compare(password: string, hash: string): Promise<boolean>;
} {
  return createRequire(import.meta.url)('bcryptjs');
}
