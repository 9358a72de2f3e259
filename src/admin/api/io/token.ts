import { randomBytes, X509Certificate } from 'node:crypto';
import { existsSync, readFileSync, rmSync, statSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { ShoalError } from '../../../common/base/errors.js';
import { writeDurably, writeDurablySync } from '../../../common/base/io/durable-file.js';
import type { Closable } from '../../../common/base/scope.js';
import { writtenText } from '../../../common/base/written-text.js';

/**
 * Manages the files in the data directory through which commands reach the administration port. `admin.token`
 * grants access to anyone who can read it, and changes at each start. `admin.url` exists while the node runs.
 * `admin.pem` is the port's certificate, if it has one.
 */

const CERTIFICATE_FILE = 'admin.pem';
const TOKEN_BYTES = 32;
/** A token file holds the node's token, or an API key as KEY:SECRET. */
const TOKEN_PATTERN = /^([\w.~+/=-]{32,256}|[^:\n]+:.+)$/;
const FILE_BYTES_MAX = 1_024;

export function tokenFile(dataDir: string): string {
  return join(dataDir, 'admin.token');
}

function urlFile(dataDir: string): string {
  return join(dataDir, 'admin.url');
}

/**
 * Writes a new token to the data directory, which the caller must have locked. The token changes at each start, so one
 * that a command sends to another process on the same port after a crash is worthless.
 *
 * @throws ShoalError SHOAL_ADMIN_TOKEN if the file cannot be written.
 */
export function renewToken(dataDir: string): string {
  const file = tokenFile(dataDir);
  const token = randomBytes(TOKEN_BYTES).toString('base64url');
  try {
    writeDurablySync(file, `${token}\n`);
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause);
    throw new ShoalError('SHOAL_ADMIN_TOKEN', `cannot write the token to ${file}: ${reason}`, {
      cause,
      remedy: 'Check that this user may write in that folder, and that its disk has free space.',
    });
  }
  return token;
}

/** @throws ShoalError SHOAL_ADMIN_UNREACHABLE if the file cannot be read, or SHOAL_ADMIN_TOKEN if it holds no token. */
export function readToken(file: string): string {
  const token = readSmall(file)?.trim();
  if (token === undefined)
    throw new ShoalError('SHOAL_ADMIN_UNREACHABLE', `cannot read the token in ${file}`);
  if (!TOKEN_PATTERN.test(token)) throw new ShoalError('SHOAL_ADMIN_TOKEN', `${file} does not hold a token`);
  return token;
}

/** Writes the administration port's URL to the data directory. Closing the result removes the file. */
export function announceUrl(dataDir: string, url: string): Closable {
  const file = urlFile(dataDir);
  writeDurablySync(file, `${url}\n`);
  return { close: () => rmSync(file, { force: true }) };
}

/**
 * Returns the administration URL of the node that runs, or crashed, on this data directory. Returns undefined if the
 * node has no such port or was stopped.
 */
export function announcedUrl(dataDir: string): string | undefined {
  const url = readSmall(urlFile(dataDir))?.trim();
  return url !== undefined && /^https?:\/\/\S+$/.test(url) ? url : undefined;
}

/** Writes the port's certificate to the data directory, or removes the file if the port has none. */
export async function announceCertificate(
  dataDir: string,
  pem: string | Uint8Array | undefined,
): Promise<void> {
  const file = join(dataDir, CERTIFICATE_FILE);
  await rm(file, { force: true });
  // The certificate is written anew, because the configured file may hold the private key too.
  if (pem !== undefined) await writeDurably(file, new X509Certificate(pem).toString());
}

export function announcedCertificate(dataDir: string): string | undefined {
  const file = join(dataDir, CERTIFICATE_FILE);
  return existsSync(file) ? readFileSync(file, 'utf8') : undefined;
}

function readSmall(file: string): string | undefined {
  try {
    return statSync(file).size > FILE_BYTES_MAX ? '' : writtenText(readFileSync(file));
  } catch {
    return undefined;
  }
}
