import { createPublicKey, createSecretKey, type KeyObject } from 'node:crypto';
import { createRemoteJWKSet, errors, type JWTVerifyGetKey } from 'jose';
import type { Log } from '../../base/env.js';
import { ShoalError } from '../../base/errors.js';
import { UNREADABLE } from '../../base/written-text.js';
import type { JwtSettings } from '../chain/settings.js';
import { UnavailableError } from '../plugin.js';
import type { Watch } from './watched-file.js';

/** The keys of a JWT link, and the only algorithms with which they are used. Both change when the key's file does. */
export interface JwtKeys {
  key: JWTVerifyGetKey;
  algorithms: string[];
}

/** RFC 7518, 3.2 demands this length for HS256. */
const SECRET_BYTES_MIN = 32;
const RSA_BITS_MIN = 2048;
const JWKS_TIMEOUT_MS = 5_000;
/** A token with an unknown key id makes the link fetch the key set again, but not sooner than this. */
const JWKS_COOLDOWN_MS = 5_000;

/** The default algorithms, by the curve or type of a public key. */
const ALGORITHMS: Readonly<Record<string, string[]>> = {
  rsa: ['RS256'],
  prime256v1: ['ES256'],
  secp384r1: ['ES384'],
  secp521r1: ['ES512'],
  ed25519: ['EdDSA', 'Ed25519'],
};

/** @throws ShoalError SHOAL_AUTH_FILE. */
export async function openJwtKeys(settings: JwtSettings, watch: Watch, log: Log): Promise<JwtKeys> {
  const { secretFile, publicKeyFile, jwksUrl, jwksRefreshSeconds } = settings;
  const fixed = settings.algorithms && [...settings.algorithms];
  if (jwksUrl !== undefined)
    return {
      key: keySet(jwksUrl, jwksRefreshSeconds),
      algorithms: fixed ?? Object.values(ALGORITHMS).flat(),
    };
  const keys = {} as JwtKeys;
  await watch((secretFile ?? publicKeyFile)!, text => {
    const key = secretFile === undefined ? publicKeyOf(text, publicKeyFile!) : secretOf(text, settings, log);
    keys.algorithms = fixed ?? (secretFile === undefined ? algorithmsOf(key)! : ['HS256']);
    keys.key = () => key;
  });
  return keys;
}

function secretOf(text: string, { secretFile: file, secretEncoding }: JwtSettings, log: Log): KeyObject {
  const secret = Buffer.from(text.replace(/\r?\n$/, ''), secretEncoding === 'base64' ? 'base64' : 'utf8');
  // Anybody could sign tokens with a public key that is taken for a secret.
  if (secret.length === 0 || text.includes(UNREADABLE) || text.includes('-----BEGIN '))
    throw new ShoalError('SHOAL_AUTH_FILE', `${file} does not hold a secret as text`, {
      remedy:
        'Write a binary secret in Base64 with secretEncoding: base64, and name a PEM file in publicKeyFile.',
    });
  if (secret.length < SECRET_BYTES_MIN)
    log.warn(
      { file },
      `the secret has fewer than ${SECRET_BYTES_MIN} bytes, so it may be guessed from a token`,
    );
  return createSecretKey(secret);
}

function publicKeyOf(text: string, file: string): KeyObject {
  try {
    const key = createPublicKey(text);
    if (algorithmsOf(key) && (key.asymmetricKeyDetails?.modulusLength ?? RSA_BITS_MIN) >= RSA_BITS_MIN)
      return key;
  } catch {
    // The error below says what the file must hold.
  }
  throw new ShoalError('SHOAL_AUTH_FILE', `${file} does not hold a public key for tokens`, {
    remedy: `Use a PEM key or certificate: RSA with at least ${RSA_BITS_MIN} bits, P-256, P-384, P-521 or Ed25519.`,
  });
}

function algorithmsOf(key: KeyObject): string[] | undefined {
  return ALGORITHMS[key.asymmetricKeyDetails?.namedCurve ?? key.asymmetricKeyType!];
}

function keySet(url: string, refreshSeconds: number): JWTVerifyGetKey {
  const remote = createRemoteJWKSet(new URL(url), {
    timeoutDuration: JWKS_TIMEOUT_MS,
    cooldownDuration: JWKS_COOLDOWN_MS,
    cacheMaxAge: refreshSeconds * 1_000,
  });
  return (header, token) =>
    remote(header, token).catch((error: Error) => {
      if (error instanceof errors.JWKSNoMatchingKey || error instanceof errors.JWKSMultipleMatchingKeys)
        throw error;
      const why =
        error instanceof errors.JOSEError ? error.message : (error.cause as NodeJS.ErrnoException)?.code;
      throw new UnavailableError(`the key set cannot be fetched: ${why ?? error.name}`);
    });
}
