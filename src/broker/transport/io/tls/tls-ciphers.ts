/** Asks OpenSSL about the entries of a list of ciphers. It ignores an entry that it cannot use without any error. */
import { Duplex } from 'node:stream';
import { connect, createSecureContext } from 'node:tls';

const HANDSHAKE_RECORD = 22;

/** Returns true for the standard name of a cipher of TLS 1.2 or earlier. Node.js takes it for a suite of TLS 1.3. */
export function isStandardName(name: string): boolean {
  return /^TLS_\w+_WITH_/.test(name);
}

export function isKnown(name: string): boolean {
  try {
    createSecureContext({ ciphers: name });
    return true;
  } catch {
    return false;
  }
}

/** Returns OpenSSL's name for a standard name, or undefined if this OpenSSL does not have the cipher. */
export function openSslNameOf(standardName: string): string | undefined {
  const name = standardName
    .replace(/^TLS_(RSA_WITH_)?|WITH_/g, '')
    .replace(/(AES|ARIA|CAMELLIA|CCM)_(?=\d)/g, '$1')
    .replace('POLY1305_SHA256', 'POLY1305')
    .replaceAll('_', '-');
  // OpenSSL names CBC only in the ciphers for pre-shared keys.
  return [name, name.replace('-CBC', '')].find(isKnown);
}

/** Returns whether an entry selects a cipher that the security level allows. An empty `level` is OpenSSL's default. */
export function isAllowed(name: string, level: string): Promise<boolean> {
  const isTls13 = name.startsWith('TLS_');
  const version = isTls13 ? 'TLSv1.3' : 'TLSv1.2';
  // A client writes its first record only if it has a cipher to offer. The record goes nowhere.
  return new Promise(resolve => {
    const end = (hasCipher: boolean): void => {
      resolve(hasCipher);
      setImmediate(() => client.destroy());
    };
    const client = connect({
      socket: new Duplex({ read() {}, write: (record: Buffer) => end(record[0] === HANDSHAKE_RECORD) }),
      ciphers: [name, isTls13 ? 'DEFAULT' : '', level].filter(entry => entry !== '').join(':'),
      minVersion: version,
      maxVersion: version,
      ...(isTls13 ? {} : { pskCallback: () => ({ identity: 'probe', psk: Buffer.alloc(16) }) }),
    });
    client.on('error', () => end(false));
  });
}
