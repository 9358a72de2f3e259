/**
 * MQTT over TLS 1.2 and 1.3, with two implementations that one contract suite tests. `tls-handle.ts` uses Node's own
 * handles, and is chosen if a probe finds that it works. Otherwise `tls-gate.ts` uses `node:tls`.
 *
 * The handles are preferred because `node:tls` makes two sockets with their streams for each connection, allocates a
 * buffer for each read, and reports every write as pending until the next turn.
 *
 * | file | purpose |
 * | --- | --- |
 * | tls-files.ts, tls-context.ts | the certificates of a listener, and its verdict on a client's certificate |
 * | tls-revocations.ts, tls-lifetimes.ts | the certificates that its lists revoke; the contents of certificates and lists |
 * | tls-protocol.ts, tls-ciphers.ts, tls-psk.ts | its versions and ciphers; its pre-shared keys, which imply `node:tls` |
 * | tls-slices.ts | how much a connection encrypts at once, and thus the size of its records |
 * | tls-memory.ts | the memory for which its connections count against the node's limit |
 * | tls-tickets.ts | the keys with which sessions resume on every thread and node |
 * | tls-pacer.ts | the queue before the handshake, and the limit on handshakes in progress |
 * | tls-handle.ts, tls-stream.ts, tls-binding.ts, tls-probe.ts | the listener and connection on Node's handles, and their probe |
 */
import type { Accept, ClientCertificate, Listener } from '../../transport.js';
import { NetListener } from '../net-listener.js';
import { NetSocket } from '../net-socket.js';
import type { TcpImplementation, TcpListenOptions } from '../tcp/tcp.js';
import type { TlsOptions } from './tls-context.js';
import type { TlsFiles } from './tls-files.js';
import { TlsGate } from './tls-gate.js';
import { TlsSlices } from './tls-slices.js';

export interface TlsListenOptions extends TcpListenOptions, TlsOptions {}

class TlsListener extends NetListener {
  readonly #gate: TlsGate;

  constructor(options: TlsListenOptions, gate: TlsGate, accept: Accept) {
    const entrance = gate.socketHandler((socket, origin, owner) => {
      const clientSocket = new NetSocket(socket, owner, origin, new TlsSlices(socket, options.recordBytes));
      clientSocket.start(accept(clientSocket));
    });
    super('tls', options, entrance);
    this.#gate = gate;
  }

  renewTls(files: TlsFiles): Promise<void> {
    return this.#gate.renew(files);
  }

  isRevoked(certificate: ClientCertificate): boolean {
    return this.#gate.isRevoked(certificate);
  }
}

/** Accepts TLS connections in this thread. Throws SHOAL_TLS_CERTIFICATE, SHOAL_LISTEN_IN_USE or SHOAL_LISTEN_FAILED. */
export async function listenTls(
  options: TlsListenOptions,
  accept: Accept,
  implementation: TcpImplementation = 'handle',
): Promise<Listener> {
  // Node's handle takes its callback for pre-shared keys under a private symbol.
  if (implementation === 'handle' && options.tls.pskFile === undefined)
    return (await import('./tls-handle.js')).listenTlsHandle(options, accept);
  const listener = new TlsListener(options, await TlsGate.open(options), accept);
  await listener.listen();
  return listener;
}
