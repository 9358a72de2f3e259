/**
 * Parses IP addresses and CIDR ranges. An IPv4 address is treated as its IPv4-mapped IPv6 address, `::ffff:a.b.c.d`.
 *
 * ipaddr.js would ban or trust the wrong host: it reads `010.0.0.1` as 8.0.0.1, `10.1` as 10.0.0.1, and `::1.2.3.4` as 1.2.3.4.
 */

export interface AddressRange {
  /** The first address of the range, as 128 bits. */
  readonly first: bigint;
  readonly prefixBits: number;
}

const ADDRESS_BITS = 128;
const IPV4_BITS = 32;
const IPV4_PREFIX = 0xffffn;
const OCTET = /^(0|[1-9]\d{0,2})$/;

/** Returns an address as 128 bits, or undefined if the text is no IP address. A zone such as `%eth0` is ignored. */
export function parseAddress(text: string): bigint | undefined {
  if (!text.includes(':')) {
    const octets = text.split('.');
    if (octets.length !== 4 || octets.some(octet => !OCTET.test(octet) || Number(octet) > 255))
      return undefined;
    return octets.reduce((bits, octet) => (bits << 8n) | BigInt(octet), IPV4_PREFIX);
  }
  const shortest = shortestIpv6(text.split('%', 1)[0]!);
  if (shortest === undefined) return undefined;
  const [head = [], tail = []] = shortest.split('::').map(part => (part === '' ? [] : part.split(':')));
  const groups = [...head, ...Array<string>(8 - head.length - tail.length).fill('0'), ...tail];
  return groups.reduce((bits, group) => (bits << 16n) | BigInt(`0x${group}`), 0n);
}

/** Parses an address or a range such as `10.0.0.0/8`. The bits after the prefix are ignored. */
export function parseRange(text: string): AddressRange | undefined {
  const [, host = '', length] = /^([^/]*)(?:\/(\d{1,3}))?$/.exec(text) ?? [];
  const address = parseAddress(host);
  const bits = host.includes(':') ? ADDRESS_BITS : IPV4_BITS;
  const prefixBits = ADDRESS_BITS - bits + Number(length ?? bits);
  return address === undefined || prefixBits > ADDRESS_BITS ? undefined : rangeAround(address, prefixBits);
}

export function rangeAround(address: bigint, prefixBits: number): AddressRange {
  const hostBits = BigInt(ADDRESS_BITS - prefixBits);
  return { first: (address >> hostBits) << hostBits, prefixBits };
}

export function rangeContains({ first, prefixBits }: AddressRange, text: string): boolean {
  const address = parseAddress(text);
  return address !== undefined && rangeAround(address, prefixBits).first === first;
}

export function isIpv4(address: bigint): boolean {
  return address >> BigInt(IPV4_BITS) === IPV4_PREFIX;
}

/** Returns the one canonical text of a range. A single address has no prefix length. */
export function formatRange({ first, prefixBits }: AddressRange): string {
  const suffix = (bits: number) => (prefixBits === ADDRESS_BITS ? '' : `/${bits}`);
  if (isIpv4(first)) {
    const octets = [24n, 16n, 8n, 0n].map(shift => (first >> shift) & 0xffn);
    return octets.join('.') + suffix(prefixBits - ADDRESS_BITS + IPV4_BITS);
  }
  const groups = first.toString(16).padStart(32, '0').match(/..../g)!;
  return shortestIpv6(groups.join(':'))! + suffix(prefixBits);
}

/** The URL parser validates an IPv6 address, and writes it in hexadecimal groups as RFC 5952 prescribes. */
function shortestIpv6(text: string): string | undefined {
  const url = `http://[${text}]`;
  return /^[\da-f:.]+$/i.test(text) && URL.canParse(url) ? new URL(url).hostname.slice(1, -1) : undefined;
}
