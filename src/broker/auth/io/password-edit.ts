import { randomBytes } from 'node:crypto';
import { stat } from 'node:fs/promises';
import { hash } from '@node-rs/argon2';
import { ShoalError } from '../../../common/base/errors.js';
import { writeDurably } from '../../../common/base/io/durable-file.js';
import { readWritten } from '../../../common/base/io/written-file.js';
import { UNREAD_REMEDY } from '../../../common/base/written-text.js';
import { formatScram, loginError, type PasswordLine, parsePasswords, passwordLine } from '../credentials.js';
import { isPasswordOf } from './password-hash.js';
import { deriveScramKeys } from './scram.js';

const PASSWORD_FILE_BYTES_MAX = 256 * 1024 * 1024;

/** The longest password that a CONNECT can carry. */
const PASSWORD_BYTES_MAX = 65_535;

export type PasswordKind = 'argon2' | 'scram';

/**
 * Sets the password of `login`, replacing its line of that kind or adding one; makes the file if there is none. A line
 * that already has this password stays, so that its clients stay connected. If the password changes, it changes in the
 * line of the other kind too, through which the old one would still work.
 *
 * @throws ShoalError SHOAL_AUTH_FILE when the name or password cannot be used, or the file is not a password file.
 */
export async function setPassword(
  file: string,
  login: string,
  password: string,
  kind: PasswordKind,
): Promise<void> {
  const error = loginError(login) ?? passwordError(password);
  if (error !== undefined)
    throw new ShoalError('SHOAL_AUTH_FILE', error, { remedy: 'Choose another name or password.' });
  const lines = await readLines(file, 'may be missing');
  const lineOf = (one: PasswordKind) =>
    lines.findIndex(line => isOf(line, login, one === 'argon2' ? 'hash' : one));
  if (lineOf(kind) < 0) lines.push(`${login}:${await secretOf(password, kind)}`);
  else if (await hasThisPassword(lines[lineOf(kind)]!, login, password)) return;
  else
    for (const one of ['argon2', 'scram'] as const)
      if (lineOf(one) >= 0 && !(await hasThisPassword(lines[lineOf(one)]!, login, password)))
        lines[lineOf(one)] = `${login}:${await secretOf(password, one)}`;
  await replaceFile(file, lines);
}

async function hasThisPassword(line: string, login: string, password: string): Promise<boolean> {
  const { hash, scram } = parsePasswords(line, '').get(login)!;
  if (scram === undefined) return isPasswordOf(hash!, password);
  return (await deriveScramKeys(password, scram.salt, scram.iterations)).storedKey.equals(scram.storedKey);
}

/** Returns the text that is stored in place of a password. */
export async function secretOf(password: string, kind: PasswordKind): Promise<string> {
  return kind === 'argon2' ? hash(password) : formatScram(await deriveScramKeys(password));
}

export async function hasPassword(file: string, login: string): Promise<boolean> {
  return (await readLines(file, 'must exist')).some(line => isOf(line, login));
}

/** Deletes every line of `login`; false when there was none. */
export async function deletePassword(file: string, login: string): Promise<boolean> {
  const lines = await readLines(file, 'must exist');
  const kept = lines.filter(line => !isOf(line, login));
  if (kept.length === lines.length) return false;
  // A broker takes an empty file for one that is being rewritten, and would not disconnect the last user.
  await replaceFile(file, kept.length > 0 ? kept : ['']);
  return true;
}

function isOf(line: string, login: string, kind?: PasswordLine['kind']): boolean {
  const found = passwordLine(line.trim());
  return found?.login === login && (kind === undefined || found.kind === kind);
}

function passwordError(password: string): string | undefined {
  if (password === '') return 'the password is empty';
  if (Buffer.byteLength(password) > PASSWORD_BYTES_MAX)
    return `the password is longer than ${PASSWORD_BYTES_MAX} bytes`;
  return undefined;
}

async function readLines(file: string, presence: 'may be missing' | 'must exist'): Promise<string[]> {
  let text: string;
  try {
    text = await readWritten(file, PASSWORD_FILE_BYTES_MAX);
  } catch (cause) {
    const { code, message } = cause as NodeJS.ErrnoException;
    if (code === 'ENOENT' && presence === 'may be missing') return [];
    throw new ShoalError('SHOAL_AUTH_FILE', `cannot read ${file}: ${message}`, {
      cause,
      remedy: UNREAD_REMEDY,
    });
  }
  parsePasswords(text, file);
  const lines = text.split('\n');
  if (lines.at(-1) === '') lines.pop();
  return lines;
}

/** Replaces the file atomically, even across a crash, and keeps its mode. */
async function replaceFile(file: string, lines: readonly string[]): Promise<void> {
  const temporary = `${file}.${randomBytes(6).toString('hex')}.new`;
  try {
    const mode = await stat(file).then(
      found => found.mode & 0o777,
      () => 0o600,
    );
    await writeDurably(file, lines.map(line => `${line}\n`).join(''), { mode, temporary });
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause);
    throw new ShoalError('SHOAL_AUTH_FILE', `cannot write ${file}: ${reason}`, {
      cause,
      remedy:
        'Check that the folder exists, that this user may write in it, and that its disk has free space.',
    });
  }
}
