import { once } from 'node:events';
import { connect as openTcp } from 'node:net';
import { connect as openTls } from 'node:tls';
import { type Failure, PROBE_MS_MAX } from '../outside-server.js';
import { hostOf, tlsOptionsOf } from './remote-host.js';

/**
 * Connects to an HTTP server, and checks its certificate. It sends no request, because the server would take
 * an invented one for a real login or event. A `Host` header names the certificate, as it does for a request.
 */
export async function reachOrigin(url: URL, ca?: Buffer, hostHeader?: string): Promise<Failure | undefined> {
  const isSecure = url.protocol === 'https:';
  const address = { host: hostOf(url), port: Number(url.port) || (isSecure ? 443 : 80) };
  const settings = { serverName: hostHeader?.replace(/:\d+$/, '') };
  const socket = isSecure
    ? openTls({ ...address, ...tlsOptionsOf({ tls: { ca }, settings }, address.host) })
    : openTcp(address);
  const signal = AbortSignal.timeout(PROBE_MS_MAX);
  signal.addEventListener('abort', () => socket.destroy());
  try {
    await once(socket.unref(), isSecure ? 'secureConnect' : 'connect', { signal });
    // A server logs a reset as a failed handshake.
    socket
      .on('error', () => undefined)
      .resume()
      .end();
    return undefined;
  } catch (error) {
    const code = signal.aborted ? 'ETIMEDOUT' : (error as NodeJS.ErrnoException).code;
    return { reason: `the connection has failed with ${code}`, isUnreachable: true };
  }
}
