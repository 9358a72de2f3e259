import { isUtf8 } from 'node:buffer';
import { type AddressRange, rangeContains } from '../../../common/base/address.js';
import { NO_BYTES } from '../../../common/base/bytes.js';
import { type ClientCertificate, certificateNaming } from '../transport.js';

/**
 * Parses the header of the PROXY protocol, versions 1 and 2, which a load balancer sends before the client's own bytes
 * (HAProxy's proxy-protocol.txt, 2.1 and 2.2).
 *
 * The parser is pure and incremental: it takes bytes in any pieces and gives one result. The first bytes tell the
 * version, so one setting serves both. A version 1 line has at most 107 bytes. A version 2 header has at most 16 +
 * 65,535, which allows for a proxy that forwards a client's certificate. Input without a header is malformed at the
 * first byte that differs, so a client cannot omit the header to hide its address.
 *
 * The parser reads only one TLV of version 2, that of TLS, for the name of a verified client certificate (2.2.6). LOCAL (the
 * balancer's health checks), UNKNOWN, UNSPEC and AF_UNIX keep the socket's own address. As the specification requires,
 * unknown families and protocols are malformed, except with LOCAL, where they are ignored.
 */

/** The longest version 1 line with its CRLF (2.1). */
const V1_BYTES_MAX = 107;
const V2_SIGNATURE = Buffer.from('\r\n\r\n\0\r\nQUIT\n', 'latin1');
const V1_SIGNATURE = Buffer.from('PROXY ', 'latin1');
const V2_FIXED_BYTES = 16;
/** AF_UNSPEC, AF_INET, AF_INET6 and AF_UNIX; UNSPEC, STREAM and DGRAM. */
const FAMILY_MAX = 3;
const PROTOCOL_MAX = 2;
/** The length of the address block, by family. */
const ADDRESS_BYTES = [0, 12, 36, 216];
const TLV_HEAD_BYTES = 3;
const [TYPE_SSL, SUBTYPE_COMMON_NAME] = [0x20, 0x22];
/** The value of TYPE_SSL begins with a byte of flags, and four bytes that are 0 unless the verification has failed. */
const SSL_HEAD_BYTES = 5;
const [CLIENT_SSL, CERTIFICATE_IN_CONNECTION, CERTIFICATE_IN_SESSION] = [1, 2, 4];

export interface ProxySource {
  readonly address: string;
  readonly port: number;
  /** The common name of the client's certificate, if the proxy says that it has verified one. */
  readonly commonName?: string;
}

interface CompleteHeader {
  readonly kind: 'header';
  /** Undefined if the socket's own address applies. */
  readonly source: ProxySource | undefined;
  /** Present if the header has the TLV of TLS, whatever that says. */
  readonly reportsTls?: true;
  /** The input that followed the header, which is often empty. */
  readonly rest: Buffer;
}

export type ProxyHeader =
  { readonly kind: 'more' } | { readonly kind: 'malformed'; readonly reason: string } | CompleteHeader;

/** A trusted proxy's statement about a client. It replaces the certificate of the connection, which is the proxy's own. */
export interface ProxiedTls {
  readonly certificate: ClientCertificate | undefined;
}

const MORE: ProxyHeader = { kind: 'more' };

/** One connection's header; after a `header` or `malformed` answer it must not be used again. */
export class ProxyHeaderParser {
  #bytes: Buffer = NO_BYTES;

  push(chunk: Buffer): ProxyHeader {
    this.#bytes = this.#bytes.length === 0 ? chunk : Buffer.concat([this.#bytes, chunk]);
    const bytes = this.#bytes;
    if (bytes.length === 0) return MORE;
    const isV2 = bytes[0] === V2_SIGNATURE[0];
    const signature = isV2 ? V2_SIGNATURE : V1_SIGNATURE;
    const known = Math.min(bytes.length, signature.length);
    if (bytes.compare(signature, 0, known, 0, known) !== 0) return malformed('no PROXY header');
    if (known < signature.length) return MORE;
    return isV2 ? parseV2(bytes) : parseV1(bytes);
  }
}

function malformed(reason: string): ProxyHeader {
  return { kind: 'malformed', reason };
}

function parseV1(bytes: Buffer): ProxyHeader {
  const end = bytes.subarray(0, V1_BYTES_MAX).indexOf('\r\n', 0, 'latin1');
  if (end < 0) return bytes.length >= V1_BYTES_MAX ? malformed('PROXY v1 line too long') : MORE;
  const words = bytes.toString('latin1', V1_SIGNATURE.length, end).split(' ');
  const rest = bytes.subarray(end + 2);
  if (words[0] === 'UNKNOWN') return { kind: 'header', source: undefined, rest };
  const isAddress = words[0] === 'TCP4' ? isIpv4 : words[0] === 'TCP6' ? isIpv6 : undefined;
  if (isAddress === undefined) return malformed('PROXY v1 with an unknown protocol');
  if (words.length !== 5 || !isAddress(words[1]!) || !isAddress(words[2]!)) {
    return malformed('PROXY v1 with a bad address');
  }
  const port = v1Port(words[3]!);
  if (port < 0 || v1Port(words[4]!) < 0) return malformed('PROXY v1 with a bad port');
  return { kind: 'header', source: { address: words[1]!, port }, rest };
}

function v1Port(text: string): number {
  return /^(0|[1-9]\d{0,4})$/.test(text) && Number(text) <= 65535 ? Number(text) : -1;
}

function isIpv4(text: string): boolean {
  const parts = text.split('.');
  return parts.length === 4 && parts.every(part => /^(0|[1-9]\d{0,2})$/.test(part) && Number(part) <= 255);
}

function isIpv6(text: string): boolean {
  if (!/^[0-9a-fA-F:.]{2,45}$/.test(text)) return false;
  const halves = text.split('::');
  if (halves.length > 2) return false;
  const groups = halves.flatMap(half => (half === '' ? [] : half.split(':')));
  const last = groups.at(-1);
  const hasIpv4 = last?.includes('.') === true;
  if (hasIpv4 && !isIpv4(last)) return false;
  const hex = hasIpv4 ? groups.slice(0, -1) : groups;
  if (!hex.every(group => /^[0-9a-fA-F]{1,4}$/.test(group))) return false;
  const count = hex.length + (hasIpv4 ? 2 : 0);
  return halves.length === 2 ? count <= 7 : count === 8;
}

function parseV2(bytes: Buffer): ProxyHeader {
  if (bytes.length < V2_FIXED_BYTES) return MORE;
  const version = bytes[12]! >> 4;
  const command = bytes[12]! & 15;
  const family = bytes[13]! >> 4;
  const protocol = bytes[13]! & 15;
  const bodyLength = bytes.readUInt16BE(14);
  if (version !== 2) return malformed('PROXY v2 with an unknown version');
  if (command > 1) return malformed('PROXY v2 with an unknown command');
  if (command === 1) {
    if (family > FAMILY_MAX) return malformed('PROXY v2 with an unknown address family');
    if (protocol > PROTOCOL_MAX) return malformed('PROXY v2 with an unknown protocol');
    if (protocol !== 0 && bodyLength < ADDRESS_BYTES[family]!)
      return malformed('PROXY v2 with a short address');
  }
  const end = V2_FIXED_BYTES + bodyLength;
  if (bytes.length < end) return MORE;
  const source = command === 1 && protocol !== 0 ? v2Source(bytes, family) : undefined;
  const rest = bytes.subarray(end);
  const ssl = findTlv(bytes.subarray(V2_FIXED_BYTES + (ADDRESS_BYTES[family] ?? 0), end), TYPE_SSL);
  if (ssl === undefined) return { kind: 'header', source, rest };
  const commonName = source && verifiedName(ssl);
  return { kind: 'header', source: commonName ? { ...source, commonName } : source, reportsTls: true, rest };
}

function verifiedName(ssl: Buffer): string | undefined {
  if (ssl.length < SSL_HEAD_BYTES) return undefined;
  const flags = ssl[0]!;
  const hasCertificate = (flags & (CERTIFICATE_IN_CONNECTION | CERTIFICATE_IN_SESSION)) !== 0;
  if ((flags & CLIENT_SSL) === 0 || !hasCertificate || ssl.readUInt32BE(1) !== 0) return undefined;
  const name = findTlv(ssl.subarray(SSL_HEAD_BYTES), SUBTYPE_COMMON_NAME);
  return name !== undefined && isUtf8(name) && !name.includes(0) ? name.toString() : undefined;
}

/** Returns the value of the first TLV of a type, unless it is cut short. */
function findTlv(tlvs: Buffer, type: number): Buffer | undefined {
  for (let at = 0; at + TLV_HEAD_BYTES <= tlvs.length;) {
    const end = at + TLV_HEAD_BYTES + tlvs.readUInt16BE(at + 1);
    if (tlvs[at] === type && end <= tlvs.length) return tlvs.subarray(at + TLV_HEAD_BYTES, end);
    at = end;
  }
  return undefined;
}

/** Returns what a header says about the client's certificate, if the proxy's own address is trusted with that. */
export function proxiedTls(
  { source, reportsTls }: CompleteHeader,
  proxyAddress: string,
  trusted: readonly AddressRange[] = [],
): ProxiedTls | undefined {
  if (!reportsTls || !trusted.some(range => rangeContains(range, proxyAddress))) return undefined;
  return { certificate: source?.commonName === undefined ? undefined : certificateNaming(source.commonName) };
}

function v2Source(bytes: Buffer, family: number): ProxySource | undefined {
  if (family === 1) {
    const address = `${bytes[16]}.${bytes[17]}.${bytes[18]}.${bytes[19]}`;
    return { address, port: bytes.readUInt16BE(24) };
  }
  return family === 2 ? { address: ipv6Text(bytes, 16), port: bytes.readUInt16BE(48) } : undefined;
}

/** RFC 5952 text of 16 bytes: the longest run of two or more zero groups is cut, mapped IPv4 shown as such. */
export function ipv6Text(bytes: Uint8Array, offset: number): string {
  const groups: number[] = [];
  for (let i = 0; i < 16; i += 2) groups.push((bytes[offset + i]! << 8) | bytes[offset + i + 1]!);
  if (groups.slice(0, 5).every(group => group === 0) && groups[5] === 0xffff) {
    return `::ffff:${bytes[offset + 12]}.${bytes[offset + 13]}.${bytes[offset + 14]}.${bytes[offset + 15]}`;
  }
  let runStart = -1;
  let runLength = 1;
  for (let i = 0; i < 8; i++) {
    let length = 0;
    while (i + length < 8 && groups[i + length] === 0) length++;
    if (length > runLength) {
      runStart = i;
      runLength = length;
    }
    i += length;
  }
  const text = groups.map(group => group.toString(16));
  if (runStart < 0) return text.join(':');
  return `${text.slice(0, runStart).join(':')}::${text.slice(runStart + runLength).join(':')}`;
}
