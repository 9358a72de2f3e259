/**
 * Chooses how much a TLS connection encrypts at once. Node keeps a connection's largest buffer for encrypted output
 * until the connection closes, so one write of 1 MB to each of 5,000 clients would hold 5 GB for good. A narrow slice
 * fits into Node's smallest buffer, of 16 KiB. Wide slices save system calls, so a few busy connections get them.
 */

const NARROW_BYTES = 16_000;
const WIDE_BYTES = 128 * 1024;
const WIDE_CONNECTIONS_MAX = 64;
/** A connection is busy once it has written this much. */
const BUSY_BYTES = 4 * 1024 * 1024;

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
