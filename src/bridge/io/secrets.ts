import { X509Certificate } from 'node:crypto';
import { createSecureContext, type SecureContextOptions } from 'node:tls';
import { ShoalError } from '../../base/errors.js';
import { readPem, readSecret } from '../../base/io/written-file.js';
import type { BridgeSettings } from '../../config/bridges.js';

export interface Secrets {
  readonly password: string | undefined;
  readonly tls: SecureContextOptions;
}

/** MQTT has no longer password. */
const PASSWORD_BYTES_MAX = 65_535;

type FileKey = Extract<keyof BridgeSettings, `${string}File`>;

async function readLine(file: string): Promise<string> {
  return (await readSecret(file, PASSWORD_BYTES_MAX)).split('\n', 1)[0]!;
}

async function readAuthorities(file: string): Promise<Buffer> {
  const pem = await readPem(file);
  // OpenSSL would take a file without a certificate as an empty list.
  new X509Certificate(pem);
  return pem;
}

/** Reads the files of a bridge. Throws a ShoalError that names the key of a file which cannot be used. */
export async function readSecrets(name: string, settings: BridgeSettings): Promise<Secrets> {
  const read = async <T>(key: FileKey, reader: (file: string) => Promise<T>) => {
    const file = settings[key];
    if (file === undefined) return undefined;
    return reader(file).catch((cause: Error) => {
      const message = `bridges.${name}.${key}: ${file} cannot be used: ${cause.message}`;
      throw new ShoalError('SHOAL_CONFIG_INVALID', message, { cause });
    });
  };
  const tls: SecureContextOptions = {
    minVersion: 'TLSv1.2',
    ca: await read('caFile', readAuthorities),
    cert: await read('certFile', readPem),
    key: await read('keyFile', readPem),
    passphrase: await read('passphraseFile', readLine),
  };
  await read('keyFile', async () => createSecureContext(tls));
  return { password: await read('passwordFile', readLine), tls };
}
