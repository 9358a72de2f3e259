/** Maps the TLS options of one of mosquitto's listeners to our keys. mosquitto-listeners.ts decides whether it opens. */
import { isOn, type Listener, lastOf, wordOf } from './mosquitto-conf.js';

/** mosquitto's `tls_version` is the lowest version. */
const VERSIONS: ReadonlyMap<string | undefined, string> = new Map([
  ['tlsv1', 'TLSv1'],
  ['tlsv1.1', 'TLSv1.1'],
  ['tlsv1.3', 'TLSv1.3'],
]);

/** Unlike ours, mosquitto's default has DHE-PSK and RSA-PSK. */
const DEFAULT_CIPHERS = 'DEFAULT:!aNULL:!eNULL:!LOW:!EXPORT:!SSLv2:@STRENGTH';

export function takesPsk({ options }: Listener): boolean {
  return lastOf(options, 'psk_hint') !== undefined;
}

export function speaksTls(listener: Listener): boolean {
  return takesPsk(listener) || lastOf(listener.options, 'certfile') !== undefined;
}

/** mosquitto refuses all clients without a pre-shared key if it takes the user from one, so it then needs no certificate. */
function presentsCertificate(listener: Listener): boolean {
  const needsPsk = takesPsk(listener) && listener.security.userFrom !== 'connect';
  return !needsPsk && lastOf(listener.options, 'certfile') !== undefined;
}

export function checksCertificates(listener: Listener): boolean {
  return presentsCertificate(listener) && isOn(listener.options, 'require_certificate');
}

/** Returns whether the client's certificate or pre-shared key names the user, so that no password is checked. */
export function logsInByCertificate(listener: Listener): boolean {
  return (takesPsk(listener) || checksCertificates(listener)) && listener.security.userFrom !== 'connect';
}

/** Returns whether the listener allows versions before TLS 1.2, but not the weak signatures that they need in OpenSSL 3. */
function hasUnusableVersions({ options }: Listener): boolean {
  const version = VERSIONS.get(wordOf(options, 'tls_version')) ?? 'TLSv1.2';
  return version < 'TLSv1.2' && !lastOf(options, 'ciphers')?.value.includes('@SECLEVEL=0');
}

/** Returns the values of the listener's keys, of which some are undefined. */
export function tlsKeysOf(listener: Listener): Record<string, string | undefined> {
  const { options, security } = listener;
  const valueIf = (applies: boolean, name: string) => (applies ? lastOf(options, name)?.value : undefined);
  const [presents, checks, hasPsk] = [
    presentsCertificate(listener),
    checksCertificates(listener),
    takesPsk(listener),
  ];
  // mosquitto turns TLS 1.3 off for pre-shared keys. A device that offers it may be able to use its key only in TLS 1.2.
  const endsAtTls12 = hasPsk && wordOf(options, 'tls_version') !== 'tlsv1.3';
  const ciphers = endsAtTls12
    ? [lastOf(options, 'ciphers')?.value ?? DEFAULT_CIPHERS]
    : ['ciphers_tls1.3', 'ciphers'].flatMap(name => lastOf(options, name)?.value ?? []);
  const certificateLogin = logsInByCertificate(listener) ? 'always' : 'never';
  return {
    certFile: valueIf(presents, 'certfile'),
    keyFile: valueIf(presents, 'keyfile'),
    // mosquitto also completes its own chain from this file.
    caFile: valueIf(presents, 'cafile'),
    crlFile: valueIf(checks, 'crlfile'),
    clientCertificate: checks ? 'required' : undefined,
    pskFile: hasPsk ? security.pskFile : undefined,
    pskHint: valueIf(hasPsk, 'psk_hint') || undefined,
    tlsVersionMin: hasUnusableVersions(listener) ? undefined : VERSIONS.get(wordOf(options, 'tls_version')),
    tlsVersionMax: endsAtTls12 ? 'TLSv1.2' : undefined,
    ciphers: ciphers.join(':') || undefined,
    'auth.certificateLogin': checks || hasPsk ? certificateLogin : undefined,
  };
}

export interface TlsFileReader {
  /** Returns the names of the authorities in one file for which the other has no revocation list. */
  withoutRevocationList(caFile: string, crlFile: string): readonly string[];
  /** Returns undefined if the file cannot be read. */
  read(file: string): string | undefined;
}

/** Returns the ways in which the listener's TLS refuses clients that mosquitto may have served. */
export function tlsLossesOf(key: string, listener: Listener, files: TlsFileReader): string[] {
  if (!speaksTls(listener)) return [];
  const { options } = listener;
  const found: string[] = [];
  if (hasUnusableVersions(listener))
    found.push(
      `${lastOf(options, 'tls_version')!.source}: versions before TLS 1.2 are refused: to allow them, set ${key}.tlsVersionMin, and add @SECLEVEL=0 to ${key}.ciphers`,
    );
  const { certFile, caFile, crlFile } = tlsKeysOf(listener);
  const capath = lastOf(options, 'capath');
  if (capath !== undefined && checksCertificates(listener))
    found.push(`${capath.source}: capath has no match: add its authorities to ${key}.caFile`);
  else if (
    capath !== undefined &&
    certFile !== undefined &&
    caFile === undefined &&
    isAlone(files.read(certFile))
  )
    found.push(
      `${capath.source}: capath has no match: if it holds intermediate certificates of ${certFile}, append them to that file, or clients cannot verify it`,
    );
  if (caFile === undefined || crlFile === undefined) return found;
  for (const name of files.withoutRevocationList(caFile, crlFile))
    found.push(
      `${lastOf(options, 'crlfile')!.source}: ${crlFile} has no revocation list of the authority ${JSON.stringify(name)}, so all clients below it are refused: mosquitto needs only the list of a client's issuer. Append the missing list, which may be empty ("openssl ca -gencrl")`,
    );
  return found;
}

function isAlone(certificates = ''): boolean {
  return certificates.match(/-----BEGIN (TRUSTED )?CERTIFICATE/g)?.length === 1;
}
