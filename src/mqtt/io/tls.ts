/**
 * MQTT over TLS, by `node:tls` over the same listener as `tcp-net.ts`. TLS 1.2 is the oldest version spoken.
 *
 * Node completes a TLS write in the loop's next turn, so `write` returns what it was given and `onDrain` follows
 * even when the kernel took everything at once.
 */
import type { Accept, Listener } from '../connection/transport.js';
import { NetListener } from './net-listener.js';
import { NetPeer } from './net-peer.js';
import type { TcpListenOptions } from './tcp.js';
import type { TlsFiles } from './tls-files.js';
import { TlsGate, type TlsGateOptions } from './tls-gate.js';

export interface TlsListenOptions extends TcpListenOptions, TlsGateOptions {}

class TlsListener extends NetListener {
  readonly #gate: TlsGate;

  constructor(options: TcpListenOptions, gate: TlsGate, accept: Accept) {
    const entrance = gate.socketHandler((socket, origin, certificate, owner) => {
      const peer = new NetPeer(socket, owner, 'tls', origin, certificate);
      peer.start(accept(peer));
    });
    super('tls', options, entrance);
    this.#gate = gate;
  }

  renewTls(files: TlsFiles): Promise<void> {
    return this.#gate.renew(files);
  }
}

/** Accepts TLS connections in this thread. Throws SHOAL_TLS_CERTIFICATE, SHOAL_LISTEN_IN_USE or SHOAL_LISTEN_FAILED. */
export async function listenTls(options: TlsListenOptions, accept: Accept): Promise<Listener> {
  const listener = new TlsListener(options, await TlsGate.open(options), accept);
  await listener.listen();
  return listener;
}
