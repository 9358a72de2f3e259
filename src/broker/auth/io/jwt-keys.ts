import { createPublicKey, createSecretKey, type KeyObject } from 'node:crypto';
import type { JWTVerifyGetKey } from 'jose';
import type { Env, Log } from '../../../common/base/env.js';
import { ShoalError } from '../../../common/base/errors.js';
import type { OutsideServer } from '../../../common/base/outside-server.js';
import { UNREADABLE, unquoted, withoutEmptyLines } from '../../../common/base/written-text.js';
import type { JwtSettings } from '../chain/settings.js';
import { HttpClient } from './http-client.js';
import { KEY_SET_LIMITS, KeySet } from './jwt-key-set.js';
import { readAuthorities } from './server-files.js';
import type { Resources } from './sources.js';

/**
 * The keys of a JWT source, and the only algorithms with which they are used. Both change when the key's file
 * does.
 */
export interface JwtKeys {
  key: JWTVerifyGetKey;
  algorithms: string[];
  readonly server?: OutsideServer;
}

/** RFC 7518, 3.2 demands this length for HS256. */
const SECRET_BYTES_MIN = 32;
const RSA_BITS_MIN = 2048;

/** The default algorithms, by the curve or type of a public key. */
const ALGORITHMS: Readonly<Record<string, string[]>> = {
  rsa: ['RS256'],
  prime256v1: ['ES256'],
  secp384r1: ['ES384'],
  secp521r1: ['ES512'],
  ed25519: ['EdDSA', 'Ed25519'],
};

/** @throws ShoalError SHOAL_AUTH_FILE. */
export async function openJwtKeys(
  name: string,
  settings: JwtSettings,
  env: Env,
  { scope, watch }: Resources,
): Promise<JwtKeys> {
  const { secret, secretFile, publicKeyPem, publicKeyFile, jwksUrl } = settings;
  const fixed = settings.algorithms && [...settings.algorithms];
  if (jwksUrl !== undefined) {
    const client = scope.own(
      new HttpClient(new URL(jwksUrl), KEY_SET_LIMITS, await readAuthorities(settings)),
    );
    const set = new KeySet(name, client, settings, env);
    return {
      key: header => set.keyFor(header),
      algorithms: fixed ?? Object.values(ALGORITHMS).flat(),
      server: set.server,
    };
  }
  const keys = {} as JwtKeys;
  const file = secretFile ?? publicKeyFile;
  const isSecret = (secret ?? secretFile) !== undefined;
  const use = (text: string) => {
    const key = isSecret ? secretOf(text, file ?? name, settings, env.log) : publicKeyOf(text, file ?? name);
    keys.algorithms = fixed ?? (isSecret ? ['HS256'] : algorithmsOf(key)!);
    keys.key = () => key;
  };
  if (file === undefined) use((secret ?? publicKeyPem)!);
  else await watch(file, use);
  return keys;
}

function secretOf(text: string, file: string, { secretEncoding }: JwtSettings, log: Log): KeyObject {
  const written = withoutEmptyLines(text);
  const secret = Buffer.from(written, secretEncoding === 'base64' ? 'base64' : 'utf8');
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
  if (secretEncoding === 'text' && unquoted(written.trim()) !== written)
    log.warn({ file }, 'the secret has blanks or quotes around it, which count as a part of it');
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
