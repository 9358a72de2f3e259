/**
 * Plain TCP, with two implementations that one contract suite tests. `tcp-handle.ts` uses Node's own handle, and is
 * chosen if `probeTcpHandle` finds that it works. Otherwise `tcp-net.ts` uses `node:net`.
 *
 * The handle is preferred because `net.Socket` adds an event emitter and two stream state machines on top of it.
 * They more than double the CPU time of an accept, and nearly double the memory of an idle connection. On the handle, a
 * thread has one read buffer, and reuses its write request while the kernel takes whole writes.
 *
 * When file descriptors run out, libuv uses a reserved one to accept and close all waiting connections. They are not
 * counted, and libuv does not spin unless another thread takes that descriptor. TLS and the fallback behave alike. The
 * connection slots run out earlier, so that clients are told and the log names the remedy.
 *
 * A paused TCP socket is not read, so it does not notice that its client has gone. The session's keep-alive does.
 */
import type { AddressRange } from '../../../../common/base/address.js';
import type { Accept, Listener, ListenerOptions } from '../../transport.js';
import type { AcceptOptions } from '../accept-pacer.js';
import type { SocketFile } from '../socket-file.js';
import { listenTcpNet } from './tcp-net.js';

export interface TcpListenOptions extends ListenerOptions, AcceptOptions {
  /** Accept on this listening (or bound) socket of this process instead of opening one; see `shared-port.ts`. */
  readonly fd?: number | undefined;
  /** Without `fd`, binds a port that other threads bind too. Only `node:net` supports this and `socketFile`. */
  readonly reusePort?: boolean;
  /** Without `fd`, listens on a Unix socket in place of the port. */
  readonly socketFile?: SocketFile;
  /** Set if the clients begin with an HTTP request, and the acceptor makes WebSockets of them. */
  readonly upgradesTo?: 'ws' | 'wss';
  /** Each connection begins with a PROXY protocol header, version 1 or 2; without one it is closed. */
  readonly proxyProtocol: boolean;
  /** The proxies whose headers may name a client's certificate. */
  readonly proxyCertificatesFrom?: readonly AddressRange[];
  /** Returns the time for each of the PROXY header, the TLS handshake and the WebSocket upgrade. A reload may change it. */
  readonly handshakeTimeoutMs: () => number;
}

export type TcpImplementation = 'handle' | 'net';

/** Accepts TCP connections in this thread. Throws SHOAL_LISTEN_IN_USE or SHOAL_LISTEN_FAILED. */
export async function listenTcp(
  options: TcpListenOptions,
  accept: Accept,
  implementation: TcpImplementation = 'handle',
): Promise<Listener> {
  if (implementation === 'net' || options.reusePort) return listenTcpNet(options, accept);
  // The import loads the bindings.
  return (await import('./tcp-handle.js')).listenTcpHandle(options, accept);
}
