import { isIP } from 'node:net';
import { type ConnectionOptions, checkServerIdentity, type SecureContextOptions } from 'node:tls';

export interface RemoteTls {
  readonly tls: SecureContextOptions;
  readonly settings: { readonly serverName?: string | undefined };
}

export function hostOf(url: URL): string {
  return url.hostname.replace(/^\[|\]$/g, '');
}

/** An error for several addresses of one host has a code, but no message. */
export function textOf(error: unknown): string {
  const { message, code } = error as NodeJS.ErrnoException;
  return message?.trim() || String(code ?? error);
}

/** Returns options with which Node.js checks the certificate against `serverName`, or else against `host`. */
export function tlsOptionsOf({ tls, settings }: RemoteTls, host: string): ConnectionOptions {
  const name = settings.serverName ?? host;
  return {
    ...tls,
    // An address must not be sent as a server name (RFC 6066, section 3).
    ...(isIP(name) === 0 && { servername: name }),
    checkServerIdentity: (_, certificate) => checkServerIdentity(name, certificate),
  };
}

/** A fault of the settings or of the server whose remedy is known. */
export class SetupError extends Error {
  readonly remedy: string;

  constructor(message: string, remedy: string) {
    super(message);
    this.remedy = remedy;
  }
}
