import { isIP } from 'node:net';
import { type ConnectionOptions, checkServerIdentity } from 'node:tls';
import type { BridgeSettings } from '../../config/bridges.js';
import { textOf } from '../../connector/io/remote-host.js';
import type { Secrets } from '../../connector/io/secrets.js';
import type { SinkRecord } from '../../connector/sink-record.js';
import type { Outcome } from '../sink.js';

/** The connection of a sink. It is closed after a failure, and the next batch gets a new one. */
export interface Target {
  /**
   * Encodes a batch, possibly while the one before is under way, and returns a function that connects and writes it.
   * Without records that only checks that records could be written. An error counts as `failed`.
   */
  prepare(records: readonly SinkRecord[]): () => Promise<Outcome>;
  /** Ends the connection, also while a write is under way. */
  close(): void;
}

export interface TargetOptions extends Secrets {
  readonly name: string;
  readonly settings: BridgeSettings;
  readonly url: URL;
}

export const STORED: Outcome = { kind: 'stored' };

/** Returns options with which Node.js checks the certificate against `serverName`, or else against `host`. */
export function tlsOptionsOf({ tls, settings }: TargetOptions, host: string): ConnectionOptions {
  const name = settings.serverName ?? host;
  return {
    ...tls,
    // An address must not be sent as a server name (RFC 6066, section 3).
    ...(isIP(name) === 0 && { servername: name }),
    checkServerIdentity: (_, certificate) => checkServerIdentity(name, certificate),
  };
}

export function loginRemedy(name: string): string {
  return `Correct the username and the password of bridges.${name}. The messages are kept meanwhile.`;
}

/** A fault of the settings or of the server whose remedy is known. */
export class SetupError extends Error {
  readonly remedy: string;

  constructor(message: string, remedy: string) {
    super(message);
    this.remedy = remedy;
  }
}

export function failureOf(error: unknown, name: string): Outcome {
  const remedy = error instanceof SetupError ? error.remedy : certificateRemedy(error, name);
  return { kind: 'failed', reason: textOf(error), remedy };
}

export function certificateRemedy(error: unknown, name: string): string | undefined {
  const { code = '' } = error as NodeJS.ErrnoException;
  if (code === 'ERR_TLS_CERT_ALTNAME_INVALID')
    return `Set bridges.${name}.serverName to a name in the server's certificate.`;
  if (!/SELF_SIGNED_CERT|UNABLE_TO_(GET_ISSUER|VERIFY_LEAF)/.test(code)) return undefined;
  return `Set bridges.${name}.caFile to the authority that has signed the server's certificate.`;
}
