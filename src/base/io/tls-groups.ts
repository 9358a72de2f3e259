/**
 * Chooses the groups for the key exchange. Before version 3.5, OpenSSL's own list ends with finite fields of up to 8,192
 * bits, with which any client could occupy a thread for a tenth of a second per handshake. That list is replaced by its
 * elliptic curves. Any other list is kept, because it is that of a later version or the policy of the machine.
 */
import { Duplex } from 'node:stream';
import { connect } from 'node:tls';

/** OpenSSL's own list as a ClientHello has it (RFC 8446, section 4.2.7): `CURVES`, and ffdhe2048 to ffdhe8192. */
const WITH_FINITE_FIELDS = Buffer.from('001d0017001e0019001801000101010201030104', 'hex');
const CURVES = 'X25519:P-256:X448:P-521:P-384';

let chosen: string | undefined;

/** Returns the value for Node's option `ecdhCurve`. Every TLS server must set it, also when it renews its context. */
export function tlsGroups(): string {
  chosen ??= defaultHello()?.includes(WITH_FINITE_FIELDS) ? CURVES : 'auto';
  return chosen;
}

/** Node.js has no call that returns the list in force, but a client writes it into its first record at once. */
function defaultHello(): Buffer | undefined {
  let hello: Buffer | undefined;
  const write = (record: Buffer): void => {
    hello = Buffer.from(record);
  };
  connect({ socket: new Duplex({ read() {}, write }), ca: [] })
    .on('error', () => undefined)
    .destroy();
  return hello;
}
