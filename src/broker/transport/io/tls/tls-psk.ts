/**
 * Pre-shared keys (RFC 4279; RFC 8446, section 2.2) from a file in the format of mosquitto's `psk_file`.
 *
 * OpenSSL asks for the key of an identity before the client has proved that it has the key, and in TLS 1.3 it may then go
 * on with the certificate instead. An identity therefore counts only if the finished handshake has used a pre-shared key.
 * TLS 1.3 does not tell such a key from a ticket, so a listener with keys must resume no sessions.
 */
import type { TLSSocket } from 'node:tls';
import { ShoalError } from '../../../../common/base/errors.js';
import { readWritten } from '../../../../common/base/io/written-file.js';
import {
  addPlainNames,
  CUT_SHORT_ERROR,
  isCutShort,
  UNREADABLE,
  UNREADABLE_ERROR,
  withoutComment,
  writtenLines,
} from '../../../../common/base/written-text.js';
import { type ClientCertificate, certificateNaming } from '../../transport.js';

const FILE_BYTES_MAX = 256 * 1024 * 1024;
/** These are the limits of OpenSSL. */
const IDENTITY_BYTES_MAX = 256;
const KEY_BYTES_MAX = 512;

/** Returns the keys in hexadecimal by identity. Throws SHOAL_TLS_CERTIFICATE with a line's number, but never its text. */
export async function readPskFile(file: string, warn?: (text: string) => void): Promise<Map<string, string>> {
  return parseKeys(await readText(file), file, warn);
}

function fail(message: string, cause?: unknown): ShoalError {
  return new ShoalError('SHOAL_TLS_CERTIFICATE', `tls: ${message}`, {
    cause,
    remedy:
      'Give pskFile a readable file with one line "identity:key" for each device, and the key in hexadecimal.',
  });
}

function readText(file: string): Promise<string> {
  return readWritten(file, FILE_BYTES_MAX).catch((error: NodeJS.ErrnoException) => {
    throw fail(`cannot read the file of pre-shared keys ${file} (${error.code ?? error.message})`, error);
  });
}

function parseKeys(text: string, file: string, warn?: (text: string) => void): Map<string, string> {
  const keys = new Map<string, string>();
  const unreadable: number[] = [];
  for (const { line, number } of writtenLines(text)) {
    const [identity, key] = entryOf(line);
    if (identity.includes(UNREADABLE)) {
      unreadable.push(number);
      continue;
    }
    const error = keys.has(identity) ? 'repeats an identity' : errorOf(identity, key);
    if (error !== undefined) throw fail(`${file} line ${number} ${error}`);
    keys.set(identity, key.length % 2 === 0 ? key : `0${key}`);
  }
  const [first, count] = [unreadable[0], unreadable.length];
  if (count > 0)
    warn?.(
      `${file} line ${first}${count > 1 ? `, the first of ${count} such lines,` : ''} is ignored, because it ${UNREADABLE_ERROR}`,
    );
  addPlainNames(keys);
  return keys;
}

/** Both an identity and a comment may contain `#` and `:`. If a line can be read in both ways, the longer key counts. */
function entryOf(line: string): [identity: string, key: string] {
  const [whole, bare] = [splitAtKey(line), splitAtKey(withoutComment(line))];
  const lengthOf = (entry: [string, string]) => (errorOf(...entry) === undefined ? entry[1].length : 0);
  return lengthOf(bare) >= Math.max(1, lengthOf(whole)) ? bare : whole;
}

function splitAtKey(line: string): [identity: string, key: string] {
  const colon = line.lastIndexOf(':');
  return [line.slice(0, Math.max(colon, 0)).trimEnd(), line.slice(colon + 1).trimStart()];
}

function errorOf(identity: string, key: string): string | undefined {
  if (identity === '') return 'has no identity before a colon';
  if (Buffer.byteLength(identity) > IDENTITY_BYTES_MAX)
    return `has an identity of more than ${IDENTITY_BYTES_MAX} bytes`;
  if (!/^[\da-f]+$/i.test(key)) return 'has a key that is not hexadecimal';
  return key.length > 2 * KEY_BYTES_MAX ? `has a key of more than ${KEY_BYTES_MAX} bytes` : undefined;
}

/** The keys of one listener, and the identities that its clients have named. */
export class PreSharedKeys {
  #text = '';
  #keys: ReadonlyMap<string, string> = new Map();
  /** OpenSSL stops at the identity that it uses, so only the last one of a client is kept. */
  readonly #named = new WeakMap<TLSSocket, { readonly identity: string; readonly key: string | undefined }>();
  /** The key that each connected client has proved. */
  readonly #proved = new WeakMap<ClientCertificate, string>();

  /** Takes the keys of a file. Throws like {@link readPskFile}. */
  async read(file: string, warn?: (text: string) => void): Promise<void> {
    const text = await readText(file);
    if (isCutShort(text, this.#text)) throw fail(`${file} ${CUT_SHORT_ERROR}`);
    this.#keys = parseKeys(text, file, warn);
    this.#text = text;
  }

  /** Implements Node's `pskCallback`. */
  readonly find = (socket: TLSSocket, identity: string): Buffer | null => {
    const key = this.#keys.get(identity);
    this.#named.set(socket, { identity, key });
    return key === undefined ? null : Buffer.from(key, 'hex');
  };

  /**
   * Returns the identity whose key a client has proved in its finished handshake, if any, or the reason why the client
   * is refused.
   */
  provedBy(socket: TLSSocket): ClientCertificate | string | undefined {
    const named = this.#named.get(socket);
    if (named?.key === undefined) return undefined;
    const hasUsedKey =
      socket.getProtocol() === 'TLSv1.3'
        ? socket.isSessionReused()
        : socket.getCipher()?.name.includes('PSK');
    if (!hasUsedKey) return undefined;
    const client = certificateNaming(named.identity);
    this.#proved.set(client, named.key);
    return this.isRevoked(client) ? 'the pre-shared key was removed during the handshake' : client;
  }

  /** A file is empty while it is rewritten, so an empty one revokes no key. */
  isRevoked(client: ClientCertificate): boolean {
    const key = this.#proved.get(client);
    if (key === undefined || this.#text === '') return false;
    return this.#keys.get(client.commonName)?.toLowerCase() !== key.toLowerCase();
  }

  /** Adds the identity that a client has named to the reason why its handshake has failed. */
  explain(socket: TLSSocket, reason: string): string {
    const named = this.#named.get(socket);
    if (named === undefined) return reason;
    const identity = JSON.stringify(named.identity);
    return named.key !== undefined
      ? `${reason}; the client may have a wrong key for the identity ${identity}`
      : `${reason}; pskFile does not have the identity ${identity}`;
  }
}
