import { ShoalError } from '../../common/base/errors.js';
import {
  authOf,
  isAuthenticated,
  isTls,
  listenersOf,
  requiresCertificates,
  takesCertificates,
} from './listeners.js';
import type { Config } from './schema.js';

/**
 * Keeps the broker safe by default: without authentication it is reachable only from its own machine, unless the
 * operator explicitly opens it.
 */

/**
 * Replaces the host `auto` of each listener, in place. A listener that makes an exception for anonymous clients stays
 * on loopback, like one without authentication. So does a plain listener beside a TLS listener, unless `isNamed` says
 * that the operator has set one of its keys.
 */
export function resolveHosts(config: Config, isNamed: (listener: string) => boolean): void {
  const hasTls = listenersOf(config).some(isTls);
  for (const [name, listener] of Object.entries(config.listeners)) {
    if (listener.kind === 'unix' || listener.host !== 'auto') continue;
    const auth = authOf(config, { ...listener, name });
    const isException = listener.auth.anonymous === true && auth.loginSection === 'auth';
    const bypassesTls = hasTls && !isTls({ ...listener, name }) && !isNamed(name);
    listener.host = isAuthenticated(auth) && !isException && !bypassesTls ? '0.0.0.0' : '127.0.0.1';
  }
}

/**
 * Refuses to open a broker to other machines by accident. A listener that admits only clients with a certificate
 * or a pre-shared key counts as authenticated.
 *
 * @throws ShoalError SHOAL_INSECURE_LISTENER naming the first such listener.
 */
export function assertSecure(config: Config): void {
  for (const listener of listenersOf(config)) {
    if (listener.kind === 'unix' || isLoopback(listener.host)) continue;
    const auth = authOf(config, listener);
    if (isAuthenticated(auth) || auth.anonymous === true) continue;
    if (requiresCertificates(listener) || (auth.anonymous === false && takesCertificates(listener))) continue;
    throw new ShoalError(
      'SHOAL_INSECURE_LISTENER',
      `listeners.${listener.name} would serve other machines on ${listener.host}:${listener.port} without any authentication`,
    );
  }
}

/**
 * Returns whether a web page of this host may use a WebSocket listener that lists no origins. The only protection of a
 * listener on loopback that admits anybody is its address, and a browser on its machine would lend that to every site.
 */
export function servesPagesOf(
  pageHost: string,
  listener: { readonly host: string; readonly admitsAnybody: boolean },
  dashboardHosts: readonly string[],
): boolean {
  if (!listener.admitsAnybody || !isLoopback(listener.host)) return true;
  const isDashboard = dashboardHosts.some(host => host.toLowerCase() === pageHost);
  return isLoopback(pageHost) || pageHost.endsWith('.localhost') || isDashboard;
}

/** Returns whether only this machine can reach the address. Any name other than localhost counts as reachable. */
export function isLoopback(host: string): boolean {
  const bare = host.replace(/^\[(.*)\]$/, '$1').toLowerCase();
  if (bare === 'localhost' || bare === '::1') return true;
  const ipv4 = bare.startsWith('::ffff:') ? bare.slice(7) : bare;
  return /^127(\.\d{1,3}){3}$/.test(ipv4);
}
