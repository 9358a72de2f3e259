/**
 * Chooses how much a TLS connection encrypts at once. Node and uWS keep a connection's largest output buffer
 * until the connection closes, so one write of 1 MB to each of 5,000 clients would hold 5 GB for good. A narrow slice
 * fits into Node's smallest buffer, of 16 KiB. Wide slices save system calls, so busy connections get them, up to 32 MiB.
 */

const NARROW_BYTES = 16_000;
const WIDE_BYTES = 65_000;
const WIDE_CONNECTIONS_MAX = 512;
/** A connection is busy once it has written this much. */
const BUSY_BYTES = 2 * 1024 * 1024;

/** The connections of this thread that have wide slices. */
const wide = new Set<object>();

/** Returns `Peer.sliceBytes` for the socket of a TLS connection, which must be open. */
export function tlsSliceBytes(socket: { readonly bytesWritten: number }): number {
  if (wide.has(socket)) return WIDE_BYTES;
  if (wide.size < WIDE_CONNECTIONS_MAX && socket.bytesWritten >= BUSY_BYTES) wide.add(socket);
  return NARROW_BYTES;
}

/** Lets another connection have the wide slices of a socket that has closed. */
export function releaseTlsSlices(socket: object): void {
  wide.delete(socket);
}
