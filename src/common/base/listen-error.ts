import { ShoalError } from './errors.js';

/** Returns the coded error for a failed bind or listen. `code` is the system's error code, such as EADDRINUSE. */
export function listenError(
  what: string,
  host: string,
  port: number,
  code: string,
  cause?: unknown,
): ShoalError {
  const where = `${host.includes(':') ? `[${host}]` : host}:${port}`;
  const options = cause === undefined ? undefined : { cause };
  if (code === 'EADDRINUSE') {
    return new ShoalError('SHOAL_LISTEN_IN_USE', `${what}: ${where} is in use by another program`, options);
  }
  return new ShoalError('SHOAL_LISTEN_FAILED', `${what}: cannot listen on ${where} (${code})`, options);
}
