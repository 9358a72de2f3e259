import { existsSync, readFileSync, statSync } from 'node:fs';
import { readFile, stat } from 'node:fs/promises';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { UNREADABLE, UNREADABLE_ERROR, withoutEmptyLines, writtenPem, writtenText } from '../written-text.js';
import { accessFile } from './file-access.js';

/** Reads all files that people write: configuration, rules, passwords, keys and certificates. */

/** Reads a file as text, whichever editor saved it. Throws if the file is too large or cannot be read. */
export function readWritten(path: string, bytesMax: number): Promise<string> {
  return accessFile(path, async () => {
    checkSize((await stat(path)).size, bytesMax);
    return writtenText(await readFile(path));
  });
}

/** A synchronous {@link readWritten}, for start-up. */
export function readWrittenSync(path: string, bytesMax: number): string {
  checkSize(statSync(path).size, bytesMax);
  return writtenText(readFileSync(path));
}

/** Reads a password or passphrase, without the empty lines around it. Throws also if the file is not text. */
export async function readSecret(path: string, bytesMax: number): Promise<string> {
  const secret = withoutEmptyLines(await readWritten(path, bytesMax));
  if (secret.includes(UNREADABLE)) throw new Error(`it ${UNREADABLE_ERROR}`);
  return secret;
}

/** Reads a key or certificate for OpenSSL. */
export async function readPem(path: string): Promise<Buffer> {
  return writtenPem(await accessFile(path, () => readFile(path)));
}

function checkSize(bytes: number, bytesMax: number): void {
  if (bytes > bytesMax) throw new Error(`it is larger than ${bytesMax} bytes`);
}

/**
 * Replaces a leading `~` with the home folder, as a shell does. A path that exists literally is left alone, because it
 * may hold data.
 */
export function withHome(path: string): string {
  if (!/^~(?=$|[/\\])/.test(path) || existsSync(path)) return path;
  return join(homedir(), path.slice(1));
}
