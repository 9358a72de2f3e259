import { lookup } from 'node:dns/promises';
import { connect, createServer, isIP } from 'node:net';
import { listenError } from '../../../common/base/listen-error.js';
import type { ListenerCounters } from '../transport.js';

const PROBE_TIMEOUT_MS = 1_000;

/** The numeric address of a host name; addresses pass through. Throws SHOAL_LISTEN_FAILED for unknown names. */
export async function resolveHost(what: string, host: string, port: number): Promise<string> {
  if (isIP(host) !== 0) return host;
  try {
    return (await lookup(host)).address;
  } catch (error) {
    throw listenError(what, host, port, (error as NodeJS.ErrnoException).code ?? 'ENOTFOUND', error);
  }
}

export function newCounters(): ListenerCounters {
  return { accepted: 0, refusedAtLimit: 0, handshakeFailed: 0, acceptErrors: 0 };
}

/**
 * Returns whether a process accepts connections on the port. With SO_REUSEPORT the kernel lets another program of the
 * same user share the port, so a listener must check before it opens. The check connects, because a trial bind would
 * also fail for the sockets that earlier connections leave in the kernel for a minute.
 */
export function isPortInUse(address: string, port: number): Promise<boolean> {
  const target = address === '0.0.0.0' ? '127.0.0.1' : address === '::' ? '::1' : address;
  return new Promise(resolve => {
    const socket = connect({ host: target, port });
    const finish = (listens: boolean): void => {
      socket.destroy();
      resolve(listens);
    };
    socket.setTimeout(PROBE_TIMEOUT_MS, () => finish(false));
    socket.once('connect', () => finish(true));
    socket.on('error', () => finish(false));
  });
}

/** Returns a port that is free now. */
export async function freePort(what: string, host: string, address: string): Promise<number> {
  const trial = await tryListening(address, 0);
  if (typeof trial === 'string') throw listenError(what, host, 0, trial);
  return trial;
}

/** Returns the system's error code for a port that cannot be opened. uWebSockets.js does not report it. */
export async function listenFailure(address: string, port: number): Promise<string> {
  if (await isPortInUse(address, port)) return 'EADDRINUSE';
  const trial = await tryListening(address, port);
  return typeof trial === 'string' ? trial : 'EUNKNOWN';
}

/** Opens and closes a listener. Returns its port, or the error code if it failed. */
function tryListening(address: string, port: number): Promise<number | string> {
  const server = createServer();
  return new Promise(resolve => {
    server.once('error', (error: NodeJS.ErrnoException) => resolve(error.code ?? 'EUNKNOWN'));
    server.listen({ host: address, port, exclusive: true }, () => {
      const bound = server.address();
      server.close(() => resolve(bound !== null && typeof bound === 'object' ? bound.port : port));
    });
  });
}
