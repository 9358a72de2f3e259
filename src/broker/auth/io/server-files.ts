import { X509Certificate } from 'node:crypto';
import { ShoalError } from '../../../common/base/errors.js';
import { readPem, readSecret, withHome } from '../../../common/base/io/written-file.js';
import { writtenPem } from '../../../common/base/written-text.js';
import type { HttpSettings } from '../chain/settings.js';

/**
 * Reads the files with which a source connects to its server. Each function throws ShoalError
 * SHOAL_AUTH_FILE.
 */

const PASSWORD_BYTES_MAX = 65_535;

export async function readAuthorities({
  caFile,
  caPem,
}: Pick<HttpSettings, 'caFile' | 'caPem'>): Promise<Buffer | undefined> {
  const inFile = await read(caFile, readPem);
  if (caPem === undefined) return inFile;
  const pasted = writtenPem(Buffer.from(caPem));
  try {
    new X509Certificate(pasted);
  } catch (cause) {
    throw new ShoalError('SHOAL_AUTH_FILE', 'caPem holds no certificate', { cause });
  }
  return inFile === undefined ? pasted : Buffer.concat([inFile, pasted]);
}

export function readPassword(passwordFile: string | undefined): Promise<string | undefined> {
  return read(passwordFile, async path => (await readSecret(path, PASSWORD_BYTES_MAX)).split('\n', 1)[0]);
}

async function read<T>(
  file: string | undefined,
  reader: (path: string) => Promise<T>,
): Promise<T | undefined> {
  try {
    return file === undefined ? undefined : await reader(withHome(file));
  } catch (cause) {
    throw new ShoalError('SHOAL_AUTH_FILE', `cannot read ${file}: ${(cause as Error).message}`, { cause });
  }
}
