/** Translates a listener's TLS versions and ciphers into the options of Node.js. */
import {
  createSecureContext,
  DEFAULT_CIPHERS,
  type SecureContextOptions,
  type SecureVersion,
} from 'node:tls';
import { ShoalError } from '../../../../common/base/errors.js';
import { isAllowed, isKnown, isStandardName, openSslNameOf } from './tls-ciphers.js';
import type { TlsFiles } from './tls-files.js';

export interface TlsProtocol {
  readonly versionMin?: SecureVersion | undefined;
  readonly versionMax?: SecureVersion | undefined;
  /** A list in OpenSSL's format, in which the suites of TLS 1.3 stand beside the other ciphers. */
  readonly ciphers?: string | undefined;
}

/** In TLS 1.3, a pre-shared key works only with SHA-256, so the server must prefer those suites. */
const PSK_SUITES = 'TLS_AES_128_GCM_SHA256:TLS_CHACHA20_POLY1305_SHA256:TLS_AES_256_GCM_SHA384';
const PSK_CIPHERS = 'kECDHEPSK+AES:kECDHEPSK+CHACHA20:kPSK+AES:kPSK+CHACHA20';
const LOWEST_LEVEL = '@SECLEVEL=0';

/** Throws SHOAL_TLS_CERTIFICATE if OpenSSL knows none of the ciphers. */
export function protocolOptions(protocol: TlsProtocol, files: TlsFiles): SecureContextOptions {
  const { versionMin = 'TLSv1.2', versionMax, ciphers } = protocol;
  const hasPsk = files.pskFile !== undefined;
  const options: SecureContextOptions = { minVersion: versionMin };
  if (versionMax !== undefined) options.maxVersion = versionMax;
  if (ciphers === undefined && !hasPsk) return options;
  const defaults = hasPsk
    ? `${PSK_SUITES}:${PSK_CIPHERS}:${namesOf(entriesOf(DEFAULT_CIPHERS), false).replace('!PSK', '!kRSAPSK:!kDHEPSK')}`
    : DEFAULT_CIPHERS;
  const listed = effectiveEntries(protocol, files);
  // A version keeps its defaults unless the list has something for it.
  const lists = [true, false].map(
    isTls13 => namesOf(listed, isTls13) || namesOf(entriesOf(defaults), isTls13),
  );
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

function effectiveEntries({ ciphers = '', versionMax = 'TLSv1.3' }: TlsProtocol, files: TlsFiles): string[] {
  const written = entriesOf(ciphers);
  // Standard names without a suite of TLS 1.3 would fail every handshake. Any other list of them serves clients as it
  // is, also with ciphers that it does not name, and a translation would lock those clients out.
  const isTranslated = versionMax === 'TLSv1.3' && !written.some(name => isSuite(name) && isKnown(name));
  const entries = written.map(name => (isTranslated && isStandardName(name) && openSslNameOf(name)) || name);
  // OpenSSL 3.2 and later serve CCM8, which RFC 7925 requires of small devices, only at the security level 0. That
  // level weakens nothing else where no certificate is used, and each cipher is named.
  const older = namesOf(entries, false).split(':');
  const isOnlyForKeys =
    files.certificateFile === undefined && older.every(name => /^(ECDHE-)?PSK-(AES|CHACHA)/.test(name));
  return isOnlyForKeys && older.some(name => name.endsWith('-CCM8')) ? [...entries, LOWEST_LEVEL] : entries;
}

/** Returns a warning with its remedy for each entry of `ciphers` that does not do what it says. */
export async function cipherWarnings(protocol: TlsProtocol, files: TlsFiles): Promise<string[]> {
  const entries = effectiveEntries(protocol, files);
  const level = entries.findLast(name => name.startsWith('@SECLEVEL=')) ?? '';
  const warnings: string[] = [];
  for (const name of entries) {
    const reason = uselessness(name, protocol, files) ?? (await weakness(name, level));
    if (reason !== undefined) warnings.push(`"${name}" in ciphers has no effect, because ${reason}`);
  }
  const translations = entries.filter(isStandardName).flatMap(name => openSslNameOf(name) ?? []);
  if (translations.length > 0 && namesOf(entries, false) === '' && protocol.versionMin !== 'TLSv1.3')
    warnings.push(
      `the standard names in ciphers restrict nothing, so TLS 1.2 keeps its default ciphers; to allow only the listed ones, write them as ${translations.join(':')}`,
    );
  return warnings;
}

function uselessness(
  name: string,
  { versionMin, versionMax = 'TLSv1.3' }: TlsProtocol,
  files: TlsFiles,
): string | undefined {
  if (name.startsWith('!TLS_')) return 'a standard name cannot be excluded; list the wanted ciphers instead';
  if (!isSelection(name)) return undefined;
  if (isStandardName(name) ? openSslNameOf(name) === undefined : !isKnown(name))
    return 'this Node.js has no such cipher; correct the name or remove it';
  if (isSuite(name))
    return versionMax < 'TLSv1.3' ? 'it needs TLS 1.3; raise tlsVersionMax or remove it' : undefined;
  if (versionMin === 'TLSv1.3') return 'it is not for TLS 1.3; lower tlsVersionMin or remove it';
  return name.includes('PSK') && files.pskFile === undefined
    ? 'it needs pre-shared keys; set pskFile or remove it'
    : undefined;
}

async function weakness(entry: string, level: string): Promise<string | undefined> {
  if (!isSelection(entry)) return undefined;
  const name = isStandardName(entry) ? openSslNameOf(entry)! : entry;
  if ((await isAllowed(name, level)) || !(await isAllowed(name, LOWEST_LEVEL))) return undefined;
  return `OpenSSL's security level forbids it; remove it, or append :${LOWEST_LEVEL}, which also admits weak certificates`;
}

/** Returns false for an entry that removes or sorts ciphers, or sets the security level. */
function isSelection(name: string): boolean {
  return !/^[-+!@]/.test(name);
}

function isSuite(name: string): boolean {
  return name.startsWith('TLS_') && !isStandardName(name);
}

function entriesOf(list: string): string[] {
  return list.split(/[:, ]/).filter(name => name !== '');
}

/** Returns the entries that Node.js passes to OpenSSL as suites of TLS 1.3, or the others. */
function namesOf(entries: readonly string[], isTls13: boolean): string {
  return entries.filter(name => /^!?TLS_/.test(name) === isTls13).join(':');
}
