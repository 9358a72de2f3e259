/** Shows an IPv4 address inside IPv6 (`::ffff:10.0.0.1`), as a socket of both families reports it, as plain IPv4. */
export function plainAddress(address: string): string {
  return address.startsWith('::ffff:') && address.includes('.') ? address.slice(7) : address;
}
