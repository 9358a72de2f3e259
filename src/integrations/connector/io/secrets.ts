import { X509Certificate } from 'node:crypto';
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { createSecureContext, type SecureContextOptions } from 'node:tls';
import type { BridgeSettings } from '../../../broker/config/bridges.js';
import { ShoalError } from '../../../common/base/errors.js';
import { readPem, readSecret } from '../../../common/base/io/written-file.js';
import { writtenPem } from '../../../common/base/written-text.js';

export interface Secrets {
  readonly password: string | undefined;
  readonly tls: SecureContextOptions;
}

/** The longest password that MQTT allows. */
const PASSWORD_BYTES_MAX = 65_535;

type FileKey = Extract<keyof BridgeSettings, `${string}File` | 'caDir'>;

async function readLine(file: string): Promise<string> {
  return (await readSecret(file, PASSWORD_BYTES_MAX)).split('\n', 1)[0]!;
}

async function readAuthorities(file: string): Promise<Buffer> {
  return checkedAuthorities(await readPem(file));
}

function checkedAuthorities(pem: Buffer): Buffer {
  // OpenSSL would take a file without a certificate as an empty list.
  new X509Certificate(pem);
  return pem;
}

/** Reads the certificates that OpenSSL would find in a folder, which are those with a hash as their name. */
async function readAuthorityFolder(folder: string): Promise<Buffer[]> {
  const names = (await readdir(folder)).filter(name => /^[\da-f]{8}\.\d+$/.test(name));
  // A system's folder often has links to certificates that were removed.
  const found = await Promise.all(names.map(name => readPem(join(folder, name)).catch(() => undefined)));
  const pems = found.filter(pem => pem !== undefined);
  if (pems.length === 0)
    throw new Error('it has no certificate under a hashed name; run "openssl rehash" on it');
  return pems;
}

/** Reads the files and the PEM texts of a bridge. Throws a ShoalError that names a key which cannot be used. */
export async function readSecrets(name: string, settings: BridgeSettings): Promise<Secrets> {
  const read = async <T>(key: FileKey, reader: (file: string) => Promise<T>) => {
    const file = settings[key];
    if (file === undefined) return undefined;
    return reader(file).catch((cause: Error) => {
      const message = `bridges.${name}.${key}: ${file} cannot be used: ${cause.message}`;
      throw new ShoalError('SHOAL_CONFIG_INVALID', message, { cause });
    });
  };
  const pasted = (key: 'caPem' | 'certPem' | 'keyPem', check?: (pem: Buffer) => unknown) => {
    const text = settings[key];
    if (text === undefined) return undefined;
    const pem = writtenPem(Buffer.from(text));
    try {
      check?.(pem);
    } catch (cause) {
      throw new ShoalError(
        'SHOAL_CONFIG_INVALID',
        `bridges.${name}.${key} cannot be used: ${(cause as Error).message}`,
        { cause },
      );
    }
    return pem;
  };
  const authorities = [
    pasted('caPem', checkedAuthorities),
    await read('caFile', readAuthorities),
    await read('caDir', readAuthorityFolder),
  ].flatMap(found => found ?? []);
  const tls: SecureContextOptions = {
    minVersion: 'TLSv1.2',
    ca: authorities.length > 0 ? authorities : undefined,
    cert: pasted('certPem') ?? (await read('certFile', readPem)),
    key: pasted('keyPem') ?? (await read('keyFile', readPem)),
    passphrase: settings.passphrase ?? (await read('passphraseFile', readLine)),
  };
  pasted('keyPem', () => createSecureContext(tls));
  await read('keyFile', async () => createSecureContext(tls));
  return { password: await read('passwordFile', readLine), tls };
}

/** Returns the remedy if the error says that a bridge does not trust its target's certificate. */
export function certificateRemedy(error: unknown, name: string): string | undefined {
  const { code = '' } = error as NodeJS.ErrnoException;
  if (code === 'ERR_TLS_CERT_ALTNAME_INVALID')
    return `Set bridges.${name}.serverName to a name in the server's certificate.`;
  if (/^CERT_(HAS_EXPIRED|NOT_YET_VALID)$/.test(code))
    return "Renew the server's certificate, or correct this node's clock.";
  if (!/SELF_SIGNED_CERT|UNABLE_TO_(GET_ISSUER|VERIFY_LEAF)/.test(code)) return undefined;
  return `Set bridges.${name}.caFile to the authority that has signed the server's certificate. A stored bridge takes it as caPem.`;
}
