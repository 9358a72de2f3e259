/** Translates a listener's TLS versions and ciphers into the options of Node.js. */
import {
  createSecureContext,
  DEFAULT_CIPHERS,
  type SecureContextOptions,
  type SecureVersion,
} from 'node:tls';
import { ShoalError } from '../../../base/errors.js';

export interface TlsProtocol {
  readonly versionMin?: SecureVersion | undefined;
  readonly versionMax?: SecureVersion | undefined;
  /** A list in OpenSSL's format, in which the names that begin with `TLS_` are the suites of TLS 1.3. */
  readonly ciphers?: string | undefined;
}

/** In TLS 1.3, a pre-shared key works only with SHA-256, so the server must prefer those suites. */
const PSK_SUITES = 'TLS_AES_128_GCM_SHA256:TLS_CHACHA20_POLY1305_SHA256:TLS_AES_256_GCM_SHA384';
const PSK_CIPHERS = 'kECDHEPSK+AES:kECDHEPSK+CHACHA20:kPSK+AES:kPSK+CHACHA20';

/** Throws SHOAL_TLS_CERTIFICATE if OpenSSL knows none of the ciphers. */
export function protocolOptions(
  { versionMin = 'TLSv1.2', versionMax, ciphers }: TlsProtocol,
  hasPsk: boolean,
): SecureContextOptions {
  const options: SecureContextOptions = { minVersion: versionMin };
  if (versionMax !== undefined) options.maxVersion = versionMax;
  if (ciphers === undefined && !hasPsk) return options;
  const defaults = hasPsk
    ? `${PSK_SUITES}:${PSK_CIPHERS}:${namesOf(DEFAULT_CIPHERS, false).replace('!PSK', '!kRSAPSK:!kDHEPSK')}`
    : DEFAULT_CIPHERS;
  // A version keeps its defaults unless the list has something for it.
  const lists = [true, false].map(isTls13 => namesOf(ciphers ?? '', isTls13) || namesOf(defaults, isTls13));
  options.ciphers = lists.join(':');
  // Without parameters, Node.js silently ignores the DHE ciphers of a list.
  if (ciphers !== undefined) options.dhparam = 'auto';
  try {
    createSecureContext(options);
  } catch (cause) {
    throw new ShoalError('SHOAL_TLS_CERTIFICATE', `tls: the ciphers "${ciphers}" cannot be used`, {
      cause,
      remedy: 'Separate the names by colons. "openssl ciphers -v ALL" lists them.',
    });
  }
  return options;
}

/** Returns the entries of a list that concern TLS 1.3, or those that concern earlier versions. */
function namesOf(list: string, isTls13: boolean): string {
  return list
    .split(/[:, ]/)
    .filter(name => name !== '' && /^!?TLS_/.test(name) === isTls13)
    .join(':');
}
