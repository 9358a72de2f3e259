/** Reads the lifetimes and serial numbers in certificates and revocation lists. Node.js has no parser for the lists. */
import { createHash, X509Certificate } from 'node:crypto';

export interface Lifetime {
  readonly kind: 'certificate' | 'list';
  /** The subject of a certificate, or the issuer of a list, as DER in hexadecimal. */
  readonly owner: string;
  /** Identifies the owner's key, in hexadecimal. It is empty for a list that does not name its key. */
  readonly keyId: string;
  /** The subject of a certificate as text, or empty. */
  readonly name: string;
  readonly validFromMs: number;
  /** Infinite for a list that names no next update. */
  readonly validToMs: number;
}

interface Field {
  readonly tag: number;
  readonly body: Buffer;
}

const [INTEGER, UTC_TIME, GENERALIZED_TIME, SEQUENCE, VERSION] = [0x02, 0x17, 0x18, 0x30, 0xa0];
const [LIST_EXTENSIONS, CERTIFICATE_EXTENSIONS, KEY_ID] = [0xa0, 0xa3, 0x80];
/** The object identifiers of two extensions, as DER in hexadecimal. */
const [SUBJECT_KEY_ID, AUTHORITY_KEY_ID] = ['551d0e', '551d23'];

/** Returns the entries in their order, without those that cannot be parsed. */
export function lifetimesIn(pem: string): Lifetime[] {
  return readBlocks(pem, (label, base64, block) =>
    label === 'CERTIFICATE' ? [certificateLifetime(block)] : [listLifetime(base64)],
  );
}

/** Returns the {@link issueOf} each certificate that a list of this text revokes, unless that list has expired. */
export function revokedIn(pem: string, nowMs: number): string[] {
  return readBlocks(pem, (_, base64) => {
    const { owner, validToMs } = listLifetime(base64);
    const [, , ...rest] = signedFields(Buffer.from(base64, 'base64'), INTEGER);
    const entries = rest.find(({ tag }) => tag === SEQUENCE);
    if (entries === undefined || validToMs < nowMs) return [];
    return fieldsOf(entries.body).map(({ body }) => `${owner} ${fieldsOf(body)[0]!.body.toString('hex')}`);
  });
}

/** Returns the issuer and the serial number of a certificate, because each authority counts by itself. */
export function issueOf(der: Buffer): string {
  const [serialNumber, , issuer] = signedFields(der, VERSION);
  return `${issuer!.body.toString('hex')} ${serialNumber!.body.toString('hex')}`;
}

function readBlocks<T>(pem: string, read: (label: string, base64: string, block: string) => T[]): T[] {
  const blocks = pem.matchAll(
    /-----BEGIN (?:TRUSTED )?(CERTIFICATE|X509 CRL)-----([^-]*)-----END [^-]*-----/g,
  );
  return [...blocks].flatMap(([block, label, base64]) => {
    try {
      return read(label!, base64!, block);
    } catch {
      return [];
    }
  });
}

/**
 * Keeps the entry of each owner and key that expires last, because a file may still hold the ones that it has replaced. An
 * entry with another key replaces nothing: the clients below the old key still depend on the old entry.
 */
export function latestOfEach(lifetimes: readonly Lifetime[]): Lifetime[] {
  const byEnd = lifetimes.toSorted((one, other) => one.validToMs - other.validToMs);
  return [...new Map(byEnd.map(lifetime => [`${lifetime.owner} ${lifetime.keyId}`, lifetime])).values()];
}

/** Returns the names of the authorities without a list. OpenSSL refuses every client that has one of them in its chain. */
export function authoritiesWithoutList(authorities: string, lists: string): string[] {
  const issued = lifetimesIn(lists).filter(({ kind }) => kind === 'list');
  const hasList = ({ owner, keyId }: Lifetime) =>
    issued.some(list => list.owner === owner && (list.keyId === '' || list.keyId === keyId));
  return latestOfEach(lifetimesIn(authorities).filter(({ kind }) => kind === 'certificate'))
    .filter(authority => !hasList(authority))
    .map(({ name }) => name);
}

/** RFC 5280, section 4.1. */
function certificateLifetime(pem: string): Lifetime {
  const { raw, subject, validFrom, validTo } = new X509Certificate(pem);
  const [, , , , owner, publicKey, ...rest] = signedFields(raw, VERSION);
  const [stated] = extensionOf(rest, CERTIFICATE_EXTENSIONS, SUBJECT_KEY_ID);
  // Section 4.2.1.2 derives the identifier from the bits of the key.
  const keyId =
    stated?.body ?? createHash('sha1').update(fieldsOf(publicKey!.body)[1]!.body.subarray(1)).digest();
  return {
    kind: 'certificate',
    owner: owner!.body.toString('hex'),
    keyId: keyId.toString('hex'),
    name: subject?.replaceAll('\n', ', ') ?? '',
    validFromMs: Date.parse(validFrom),
    validToMs: Date.parse(validTo),
  };
}

/** RFC 5280, section 5.1. */
function listLifetime(base64: string): Lifetime {
  const fields = signedFields(Buffer.from(base64, 'base64'), INTEGER);
  const [, issuer, thisUpdate, next] = fields;
  const [signer] = extensionOf(fields, LIST_EXTENSIONS, AUTHORITY_KEY_ID);
  const keyId = signer && fieldsOf(signer.body).find(({ tag }) => tag === KEY_ID);
  const expires = next?.tag === UTC_TIME || next?.tag === GENERALIZED_TIME;
  return {
    kind: 'list',
    owner: issuer!.body.toString('hex'),
    keyId: keyId?.body.toString('hex') ?? '',
    name: '',
    validFromMs: timeOf(thisUpdate!),
    validToMs: expires ? timeOf(next) : Number.POSITIVE_INFINITY,
  };
}

/** Returns the value of an extension as a list of one field, or of none. `tag` marks the extensions among `fields`. */
function extensionOf(fields: readonly Field[], tag: number, id: string): Field[] {
  const all = fields.find(field => field.tag === tag);
  const extensions = all === undefined ? [] : fieldsOf(fieldsOf(all.body)[0]!.body);
  const found = extensions
    .map(({ body }) => fieldsOf(body))
    .find(([name]) => name!.body.toString('hex') === id);
  return found === undefined ? [] : fieldsOf(found.at(-1)!.body);
}

/** Returns the fields of the signed part, without the optional version that has this tag. */
function signedFields(der: Buffer, versionTag: number): Field[] {
  const fields = fieldsOf(fieldsOf(fieldsOf(der)[0]!.body)[0]!.body);
  return fields[0]!.tag === versionTag ? fields.slice(1) : fields;
}

/** Splits DER into its fields. */
function fieldsOf(der: Buffer): Field[] {
  const fields: Field[] = [];
  for (let at = 0; at + 2 <= der.length;) {
    const size = der[at + 1]!;
    const sizeBytes = size < 0x80 ? 0 : size - 0x80;
    const start = at + 2 + sizeBytes;
    const end = start + (sizeBytes === 0 ? size : der.readUIntBE(at + 2, sizeBytes));
    fields.push({ tag: der[at]!, body: der.subarray(start, end) });
    at = end;
  }
  return fields;
}

function timeOf({ tag, body }: Field): number {
  const text = body.toString('latin1');
  const century = tag === GENERALIZED_TIME ? '' : text < '50' ? '20' : '19';
  return Date.parse(`${century}${text}`.replace(/^(....)(..)(..)(..)(..)(..)Z$/, '$1-$2-$3T$4:$5:$6Z'));
}
