import { ShoalError } from '../../common/base/errors.js';
import {
  addPlainNames,
  UNREADABLE,
  UNREADABLE_ERROR,
  withoutComment,
  writtenLines,
} from '../../common/base/written-text.js';
import { DEFAULT_TENANT } from '../../common/plugin/login-name.js';

/**
 * The password file: one credential a line, `LOGIN:SECRET`; empty lines and lines that begin with `#` are
 * skipped. A login may have one line of each kind:
 *
 *     alice:$argon2id$v=19$m=19456,t=2,p=1$SALT$HASH                      user name and password in CONNECT
 *     alice:SCRAM-SHA-256$4096:SALT$STOREDKEY:SERVERKEY                   enhanced authentication (RFC 7677)
 *     acme/bob:$argon2id$…                                                user bob of tenant acme
 *     carol:$7$101$SALT$HASH                                              as mosquitto_passwd writes it, also $6$
 *
 * The second form is the one of RFC 5803. None holds a password, but all are worth stealing: keep the file
 * readable by the broker alone. A name in quotes, or with decomposed accents, is also that of the user whose name has
 * none, unless another line has it.
 */

/** The keys that a SCRAM server stores in place of a password (RFC 5802). */
export interface ScramKeys {
  readonly iterations: number;
  readonly salt: Buffer;
  readonly storedKey: Buffer;
  readonly serverKey: Buffer;
}

export interface Credentials {
  /** PHC string of argon2id, or what mosquitto_passwd writes. */
  hash: string | undefined;
  scram: ScramKeys | undefined;
}

export const SCRAM_METHOD = 'SCRAM-SHA-256';

/** The longest login, which is the longest user name of a CONNECT. */
const LOGIN_BYTES_MAX = 65_535;

const REMEDY = 'Delete the line, and set the password anew by "shoalmq passwd FILE USER".';

/** Limits the iterations, so that a typing error cannot make a client's computation absurdly long. */
const SCRAM_ITERATIONS_MAX = 10_000_000;
const SHA256_BYTES = 32;

/** Returns the reason why `login` is not valid in a password file, or undefined if it is valid. */
export function loginError(login: string): string | undefined {
  if (login.startsWith('#')) return 'a user name cannot begin with #';
  if (login.includes(':'))
    return 'a user name in a password file cannot contain ":", but a stored user\'s can';
  return storedLoginError(login);
}

/** Returns the reason why a stored user cannot have this login, or undefined if it is valid. */
export function storedLoginError(login: string): string | undefined {
  if (login === '') return 'the user name is empty';
  if (Buffer.byteLength(login) > LOGIN_BYTES_MAX)
    return `the user name is longer than ${LOGIN_BYTES_MAX} bytes`;
  if (login !== login.trim()) return 'a user name cannot begin or end with a blank';
  // biome-ignore lint/suspicious/noControlCharactersInRegex: they are what is refused
  if (/[\u0000-\u001f\u007f]/.test(login)) return 'a user name cannot contain control characters';
  if (login.startsWith(`${DEFAULT_TENANT}/`))
    return `users of tenant ${DEFAULT_TENANT} are written without it`;
  if (login.endsWith('/') && login.indexOf('/') === login.length - 1)
    return 'the user name after the tenant is empty';
  return undefined;
}

/** One line of the file. */
export interface PasswordLine {
  readonly login: string;
  readonly kind: 'hash' | 'scram';
}

/** Returns the credential of a line, or undefined if the line has none. */
export function passwordLine(line: string): PasswordLine | undefined {
  if (line.startsWith('#')) return undefined;
  const at = line.indexOf(':');
  if (at < 0) return undefined;
  const secret = line.slice(at + 1);
  if (/^\$(argon2id|7|6)\$/.test(secret)) return { login: line.slice(0, at), kind: 'hash' };
  if (secret.startsWith(`${SCRAM_METHOD}$`)) return { login: line.slice(0, at), kind: 'scram' };
  return undefined;
}

/**
 * Reads a whole file. Hashes are checked for their form only.
 *
 * @throws ShoalError SHOAL_AUTH_FILE naming file and line, never the secret.
 */
export function parsePasswords(text: string, file: string): Map<string, Credentials> {
  const entries = new Map<string, Credentials>();
  for (const { line, number } of writtenLines(text)) {
    const error = addLine(entries, line);
    if (error !== undefined)
      throw new ShoalError('SHOAL_AUTH_FILE', `${file} line ${number}: ${error}`, { remedy: REMEDY });
  }
  addPlainNames(entries);
  return entries;
}

function addLine(entries: Map<string, Credentials>, line: string): string | undefined {
  const found = passwordLine(line);
  if (!found) return `not of the form LOGIN:$argon2id$…, LOGIN:${SCRAM_METHOD}$…, LOGIN:$7$… or LOGIN:$6$…`;
  const { login, kind } = found;
  const error = login.includes(UNREADABLE) ? UNREADABLE_ERROR : loginError(login);
  if (error !== undefined) return error;
  const secret = withoutComment(line.slice(login.length + 1));
  const entry: Credentials = entries.get(login) ?? { hash: undefined, scram: undefined };
  if (entry[kind] !== undefined)
    return `a second ${kind === 'hash' ? 'password' : 'SCRAM'} line for ${JSON.stringify(login)}`;
  if (kind === 'hash') {
    if (!isWholeHash(secret)) return `not a whole ${secret.split('$')[1]} hash`;
    entry.hash = secret;
  } else {
    const keys = parseScram(secret);
    if (!keys) return `not a whole ${SCRAM_METHOD} entry`;
    entry.scram = keys;
  }
  entries.set(login, entry);
  return undefined;
}

const HASH_FORMS = [
  /^\$argon2id\$v=19\$m=\d{1,8},t=\d{1,4},p=\d{1,3}\$[A-Za-z0-9+/]{11,}\$[A-Za-z0-9+/]{16,}$/,
  /^\$7\$[1-9]\d{0,6}\$[A-Za-z0-9+/]{4,}={0,2}\$[A-Za-z0-9+/]{86}==$/,
  /^\$6\$[A-Za-z0-9+/]{4,}={0,2}\$[A-Za-z0-9+/]{86}==$/,
];

export function isWholeHash(secret: string): boolean {
  return HASH_FORMS.some(form => form.test(secret));
}

export function parseScram(secret: string): ScramKeys | undefined {
  const parts = /^SCRAM-SHA-256\$(\d{1,8}):([A-Za-z0-9+/=]+)\$([A-Za-z0-9+/=]+):([A-Za-z0-9+/=]+)$/.exec(
    secret,
  );
  if (!parts) return undefined;
  const [, iterations, salt, storedKey, serverKey] = parts;
  const keys: ScramKeys = {
    iterations: Number(iterations),
    salt: Buffer.from(salt!, 'base64'),
    storedKey: Buffer.from(storedKey!, 'base64'),
    serverKey: Buffer.from(serverKey!, 'base64'),
  };
  const whole = keys.storedKey.length === SHA256_BYTES && keys.serverKey.length === SHA256_BYTES;
  const sane = keys.iterations >= 1 && keys.iterations <= SCRAM_ITERATIONS_MAX && keys.salt.length > 0;
  return whole && sane ? keys : undefined;
}

/** Formats SCRAM keys as the secret part of a line in the password file. */
export function formatScram({ iterations, salt, storedKey, serverKey }: ScramKeys): string {
  const text = (bytes: Buffer) => bytes.toString('base64');
  return `${SCRAM_METHOD}$${iterations}:${text(salt)}$${text(storedKey)}:${text(serverKey)}`;
}
