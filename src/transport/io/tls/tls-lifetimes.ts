/** Reads the lifetimes of the certificates and revocation lists in a PEM text. Node.js has no parser for the lists. */
import { X509Certificate } from 'node:crypto';

export interface Lifetime {
  readonly kind: 'certificate' | 'list';
  /** The subject of a certificate, or the issuer of a list, as DER in hexadecimal. */
  readonly owner: string;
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

const [INTEGER, UTC_TIME, GENERALIZED_TIME, VERSION] = [0x02, 0x17, 0x18, 0xa0];
/** A list may have megabytes, but its dates are within this much of its Base64. */
const LIST_HEAD_LENGTH = 8192;

/** Returns the entries in their order, without those that cannot be parsed. */
export function lifetimesIn(pem: string): Lifetime[] {
  const blocks = pem.matchAll(
    /-----BEGIN (?:TRUSTED )?(CERTIFICATE|X509 CRL)-----([^-]*)-----END [^-]*-----/g,
  );
  return [...blocks].flatMap(([block, label, base64]) => {
    try {
      return label === 'CERTIFICATE' ? certificateLifetime(block) : listLifetime(base64!);
    } catch {
      return [];
    }
  });
}

/** Keeps the entry of each owner that expires last, because a file may still hold the ones that it has replaced. */
export function latestOfEach(lifetimes: readonly Lifetime[]): Lifetime[] {
  const byEnd = lifetimes.toSorted((one, other) => one.validToMs - other.validToMs);
  return [...new Map(byEnd.map(lifetime => [lifetime.owner, lifetime])).values()];
}

/** Returns the names of the authorities without a list. OpenSSL refuses every client that has one of them in its chain. */
export function authoritiesWithoutList(authorities: string, lists: string): string[] {
  const issuers = new Set(lifetimesIn(lists).flatMap(({ kind, owner }) => (kind === 'list' ? owner : [])));
  return latestOfEach(lifetimesIn(authorities).filter(({ kind }) => kind === 'certificate'))
    .filter(({ owner }) => !issuers.has(owner))
    .map(({ name }) => name);
}

/** RFC 5280, section 4.1. */
function certificateLifetime(pem: string): Lifetime {
  const { raw, subject, validFrom, validTo } = new X509Certificate(pem);
  const [, , , , owner] = signedFields(raw, VERSION);
  return {
    kind: 'certificate',
    owner: owner!.body.toString('hex'),
    name: subject?.replaceAll('\n', ', ') ?? '',
    validFromMs: Date.parse(validFrom),
    validToMs: Date.parse(validTo),
  };
}

/** RFC 5280, section 5.1. */
function listLifetime(base64: string): Lifetime {
  const head = Buffer.from(base64.slice(0, LIST_HEAD_LENGTH), 'base64');
  const [, issuer, thisUpdate, next] = signedFields(head, INTEGER);
  const expires = next?.tag === UTC_TIME || next?.tag === GENERALIZED_TIME;
  return {
    kind: 'list',
    owner: issuer!.body.toString('hex'),
    name: '',
    validFromMs: timeOf(thisUpdate!),
    validToMs: expires ? timeOf(next) : Number.POSITIVE_INFINITY,
  };
}

/** Returns the fields of the signed part, without the optional version that has this tag. */
function signedFields(der: Buffer, versionTag: number): Field[] {
  const fields = fieldsOf(fieldsOf(fieldsOf(der)[0]!.body)[0]!.body);
  return fields[0]!.tag === versionTag ? fields.slice(1) : fields;
}

/** Splits DER into its fields, of which the last may be cut short. */
function fieldsOf(der: Buffer): Field[] {
  const fields: Field[] = [];
  for (let at = 0; at + 2 <= der.length; ) {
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
