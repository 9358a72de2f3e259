import { ShoalError } from '../../base/errors.js';
import { readPem, readSecret, withHome } from '../../base/io/written-file.js';

/** Reads the files with which a link connects to its server. Each function throws ShoalError SHOAL_AUTH_FILE. */

const PASSWORD_BYTES_MAX = 65_535;

export function readAuthorities(caFile: string | undefined): Promise<Buffer | undefined> {
  return read(caFile, readPem);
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
