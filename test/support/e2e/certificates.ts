/** X.509 certificates (RFC 5280) for tests. Node.js can sign but not write them, so the few DER forms are encoded here. */
import {
  createHash,
  createPrivateKey,
  createPublicKey,
  generateKeyPairSync,
  type KeyObject,
  sign,
  X509Certificate,
} from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** A certificate and its private key, both as PEM. */
export interface Identity {
  readonly cert: string;
  readonly key: string;
}

/** An authority, a server certificate for localhost and 127.0.0.1, and two client certificates. */
export interface Certificates {
  readonly directory: string;
  readonly caFile: string;
  readonly certFile: string;
  readonly keyFile: string;
  /** Signed by the authority, with the common name `device-7`. */
  readonly client: Identity;
  /** Signed by another authority. */
  readonly stranger: Identity;
  /** The authority's certificate as PEM. */
  readonly ca: string;
  /** The authority itself, which issues further certificates and revocation lists. */
  readonly authority: Issued;
}

const DAY_MS = 86_400_000;

function der(tag: number, ...parts: Uint8Array[]): Buffer {
  const body = Buffer.concat(parts);
  const size = body.length;
  const length = size < 0x80 ? [size] : size < 0x100 ? [0x81, size] : [0x82, size >>> 8, size & 0xff];
  return Buffer.concat([Buffer.from([tag, ...length]), body]);
}

const hex = (text: string) => Buffer.from(text, 'hex');
const sequence = (...parts: Uint8Array[]) => der(0x30, ...parts);
const objectId = (encoded: string) => der(0x06, hex(encoded));
const extension = (id: string, value: Buffer) => sequence(objectId(id), der(0x04, value));
const commonName = (name: string) =>
  sequence(der(0x31, sequence(objectId('550403'), der(0x0c, Buffer.from(name)))));
/** UTCTime, written as YYMMDDHHMMSSZ. */
const time = (ms: number) =>
  der(0x17, Buffer.from(new Date(ms).toISOString().replace(/^..|[-:T]|\.\d+/g, '')));

const ECDSA_WITH_SHA256 = sequence(objectId('2a8648ce3d040302'));
const VERSION_3 = der(0xa0, der(0x02, hex('02')));
/** basicConstraints: CA:TRUE */
export const IS_AUTHORITY = extension('551d13', sequence(der(0x01, hex('ff'))));
/** subjectAltName: DNS:localhost, IP:127.0.0.1 */
const IS_LOCALHOST = extension(
  '551d11',
  sequence(der(0x82, Buffer.from('localhost')), der(0x87, hex('7f000001'))),
);
/** extendedKeyUsage: clientAuth */
export const IS_CLIENT = extension('551d25', sequence(objectId('2b06010505070302')));

export interface Issued {
  readonly name: string;
  readonly privateKey: KeyObject;
  readonly identity: Identity;
}

let lastSerial = 0;

/** Creates a certificate, by default for a new P-256 key. Without an `issuer` the certificate is self-signed. */
export function issue(
  name: string,
  purpose: Buffer,
  issuer?: Issued,
  privateKey = generateKeyPairSync('ec', { namedCurve: 'prime256v1' }).privateKey,
  expiresAtMs = Date.now() + 2 * DAY_MS,
): Issued {
  const publicKey = createPublicKey(privateKey);
  const signed = sequence(
    VERSION_3,
    der(0x02, hex((0x1000_0000 + ++lastSerial).toString(16))),
    ECDSA_WITH_SHA256,
    commonName(issuer?.name ?? name),
    sequence(time(Date.now() - DAY_MS), time(expiresAtMs)),
    commonName(name),
    publicKey.export({ type: 'spki', format: 'der' }),
    der(0xa3, sequence(purpose)),
  );
  const cert = signedPem('CERTIFICATE', signed, issuer?.privateKey ?? privateKey);
  const key = privateKey
    .export({ type: privateKey.asymmetricKeyType === 'ec' ? 'sec1' : 'pkcs8', format: 'pem' })
    .toString();
  return { name, privateKey, identity: { cert, key } };
}

function signedPem(label: string, signed: Buffer, key: KeyObject): string {
  const signature = der(0x03, hex('00'), sign('sha256', signed, key));
  const base64 = sequence(signed, ECDSA_WITH_SHA256, signature).toString('base64');
  return `-----BEGIN ${label}-----\n${base64.match(/.{1,64}/g)!.join('\n')}\n-----END ${label}-----\n`;
}

/** Returns an authority's revocation list as PEM. */
export function revoke(issuer: Issued, ...revoked: Identity[]): string {
  return revokeUntil(Date.now() + DAY_MS, issuer, ...revoked);
}

export function revokeUntil(expiresAtMs: number, issuer: Issued, ...revoked: Identity[]): string {
  const since = time(Date.now() - DAY_MS);
  const entries = revoked.map(({ cert }) =>
    sequence(der(0x02, hex(new X509Certificate(cert).serialNumber)), since),
  );
  const list = entries.length === 0 ? [] : [sequence(...entries)];
  const point = createPublicKey(issuer.privateKey).export({ type: 'spki', format: 'der' }).subarray(-65);
  const authorityKeyId = extension('551d23', sequence(der(0x80, createHash('sha1').update(point).digest())));
  const signed = sequence(
    der(0x02, hex('01')),
    ECDSA_WITH_SHA256,
    commonName(issuer.name),
    since,
    time(expiresAtMs),
    ...list,
    der(0xa0, sequence(authorityKeyId)),
  );
  return signedPem('X509 CRL', signed, issuer.privateKey);
}

export function makeCertificates(): Certificates {
  const directory = mkdtempSync(join(tmpdir(), 'shoalmq-tls-'));
  const ca = issue('ca', IS_AUTHORITY);
  const other = issue('other', IS_AUTHORITY);
  const server = issue('localhost', IS_LOCALHOST, ca);
  const client = issue('device-7', IS_CLIENT, ca);
  const stranger = issue('stranger', IS_CLIENT, other);
  for (const [name, { identity }] of Object.entries({ ca, other, server, client, stranger })) {
    writeFileSync(join(directory, `${name}.pem`), identity.cert);
    writeFileSync(join(directory, `${name}.key`), identity.key, { mode: 0o600 });
  }
  return {
    directory,
    caFile: join(directory, 'ca.pem'),
    certFile: join(directory, 'server.pem'),
    keyFile: join(directory, 'server.key'),
    client: client.identity,
    stranger: stranger.identity,
    ca: ca.identity.cert,
    authority: ca,
  };
}

/** Encrypts the server's private key in place, with the first line of `passphraseFile` as the passphrase. */
export function protectKey({ keyFile }: Certificates, passphraseFile: string): void {
  const [passphrase] = readFileSync(passphraseFile, 'utf8').split('\n');
  const key = createPrivateKey(readFileSync(keyFile));
  writeFileSync(keyFile, key.export({ type: 'pkcs8', format: 'pem', cipher: 'aes-256-cbc', passphrase }));
}

export function removeCertificates(certificates: Certificates): void {
  rmSync(certificates.directory, { recursive: true, force: true });
}
