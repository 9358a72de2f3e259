/** Checks the keys of `admin.oidc`. Workers load this file through cluster.ts, so it imports no schema. */
import { ShoalError } from '../../common/base/errors.js';
import { readSecret } from '../../common/base/io/written-file.js';
import type { OidcSettings } from './oidc.js';
import { isLoopback } from './security.js';

const SECRET_BYTES_MAX = 4_096;

/** Checks the rules that involve several keys, and the two URLs. */
export function oidcErrors(settings: OidcSettings): string[] {
  if (settings.issuer === undefined) return [];
  const missing = (['clientId', 'clientSecretFile', 'publicUrl', 'rules'] as const)
    .filter(key => !settings[key]?.length)
    .map(key => `admin.oidc.${key}`);
  if (missing.length > 0) return [`admin.oidc.issuer also needs ${missing.join(', ')}`];
  const errors = {
    issuer: urlError(settings.issuer) ?? issuerError(settings.issuer),
    publicUrl: urlError(settings.publicUrl!) ?? redirectError(settings.publicUrl!),
  };
  return Object.entries(errors).flatMap(([key, error]) => (error ? `admin.oidc.${key} ${error}` : []));
}

function urlError(url: string): string | undefined {
  if (!/^https?:\/\/[^?#@\s]+$/.test(url) || !URL.canParse(url))
    return 'must be a URL that begins with https://, without credentials, a query or a fragment';
  if (isProtectedUrl(url)) return undefined;
  return 'must begin with https://, because plain HTTP would expose each sign-on; http:// is only for localhost';
}

function issuerError(url: string): string | undefined {
  return url.includes('/.well-known/') ? 'must end before /.well-known/' : undefined;
}

/** Providers compare the redirect URI letter by letter, and it is sent in its normal form. */
function redirectError(url: string): string | undefined {
  const normal = new URL(url).href.replace(/\/?$/, '/');
  return url === normal ? undefined : `must be written as ${normal}, here and at the provider`;
}

/** Returns whether a request to a URL is encrypted, or stays on its machine. */
export function isProtectedUrl(url: string): boolean {
  const { protocol, hostname } = new URL(url);
  return protocol === 'https:' || (protocol === 'http:' && isLoopback(hostname));
}

/** Resolves to undefined if single sign-on is off. @throws ShoalError SHOAL_CONFIG_INVALID. */
export async function readClientSecret(settings: OidcSettings): Promise<string | undefined> {
  if (settings.issuer === undefined) return undefined;
  try {
    const secret = (await readSecret(settings.clientSecretFile!, SECRET_BYTES_MAX)).trim();
    if (!/^.+$/.test(secret)) throw new Error('it must have exactly one line');
    return secret;
  } catch (cause) {
    // The path is left out, because the key may hold the secret itself by mistake.
    const { code, message } = cause as NodeJS.ErrnoException;
    const error = `admin.oidc.clientSecretFile cannot be used: ${code ?? message}`;
    throw new ShoalError('SHOAL_CONFIG_INVALID', error, {
      remedy: 'Name a file that this user can read, and that holds only the secret.',
    });
  }
}
