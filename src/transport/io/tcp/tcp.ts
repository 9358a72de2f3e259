/**
 * Plain TCP, with two implementations that one contract suite tests. `tcp-handle.ts` uses Node's own handle, and is
 * chosen if `probeTcpHandle` finds that it works. Otherwise `tcp-net.ts` uses `node:net`.
 *
 * The handle is preferred because `net.Socket` adds an event emitter and two stream state machines on top of it. These
 * figures were measured on two shared cores of an unnamed x86-64 virtual machine (Node 20.20, loopback; CPU of the
 * server process, medians of three alternating runs; WS and WSS are `ws.ts`, TLS is `tls.ts`):
 *
 * |                                             | handle | net  | tls    | ws   | wss   |
 * | ------------------------------------------- | ------ | ---- | ------ | ---- | ----- |
 * | accept one connection, µs                   | 13     | 43   | 544    | 33   | 234   |
 * | one idle connection, bytes of memory        | 1933   | 3595 | 26,231 | 2279 | 6554  |
 * | write 66 bytes to each of 500 a turn, µs    | 5.4    | 5.5  | 8.2    | 5.1  | 5.6   |
 * | read 70 bytes and write them back, µs       | 7.4    | 10.4 | 13.5   | 9.1  | 11.6  |
 *
 * A write's cost is nearly all in the system call. The same method also showed:
 * - With one read buffer per thread and copies into the receiver's memory, the echo takes 7.3 to 7.5 µs. With Node's
 *   default (64 KiB allocated and shrunk per read) it takes 7.5 to 7.7. For reads of 64 KiB they are equal.
 * - Reusing the write request while the kernel takes whole writes saves the 60 ns of creating one.
 *
 * When file descriptors run out, libuv uses a reserved one to accept and close all waiting connections. They are not
 * counted, and libuv does not spin unless another thread takes that descriptor. TLS and the fallback behave alike. The
 * connection slots run out earlier, so that clients are told and the log names the remedy.
 *
 * A paused TCP socket is not read, so it does not notice that its client has gone. The session's keep-alive does.
 */
import type { AddressRange } from '../../../base/address.js';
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
  if (implementation === 'net') return listenTcpNet(options, accept);
  // The import loads the bindings.
  return (await import('./tcp-handle.js')).listenTcpHandle(options, accept);
}
