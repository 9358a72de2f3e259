import { isIP } from 'node:net';
import { type ConnectionOptions, checkServerIdentity } from 'node:tls';
import type { BridgeSettings } from '../../config/bridges.js';
import type { Outcome } from '../sink.js';
import type { SinkRecord } from '../sink-record.js';
import type { Secrets } from './secrets.js';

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

export function hostOf(url: URL): string {
  return url.hostname.replace(/^\[|\]$/g, '');
}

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

/** An error for several addresses of one host has a code, but no message. */
export function textOf(error: unknown): string {
  const { message, code } = error as NodeJS.ErrnoException;
  return message?.trim() || String(code ?? error);
}

export function loginRemedy(name: string): string {
  return `Correct the username and the password of bridges.${name}. The messages are kept meanwhile.`;
}
