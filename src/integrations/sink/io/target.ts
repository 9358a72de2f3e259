import type { BridgeSettings } from '../../../broker/config/bridges.js';
import { SetupError, textOf } from '../../../common/base/io/remote-host.js';
import { certificateRemedy, type Secrets } from '../../connector/io/secrets.js';
import type { SinkRecord } from '../../connector/sink-record.js';
import type { Outcome } from '../outcome.js';

/** The connection of a sink. It is closed after a failure, and the next batch gets a new one. */
export interface Target {
  /**
   * Encodes a batch, possibly while the one before is under way, and returns a function that connects and writes it.
   * Without records that only checks that records could be written. An error counts as `failed`.
   */
  prepare(records: readonly SinkRecord[]): () => Promise<Outcome>;
  /** Checks the settings for an operator, and returns the server's response or a failure. By default an empty batch does that. */
  test?(): Promise<Outcome | string>;
  /** Ends the connection, also while a write is under way. */
  close(): void;
}

export interface TargetOptions extends Secrets {
  readonly name: string;
  readonly settings: BridgeSettings;
  readonly url: URL;
}

/** The remedies for a running sink end with this sentence. */
export const MESSAGES_KEPT = 'The messages are kept meanwhile.';
export const STORED: Outcome = { kind: 'stored' };

export function loginRemedy(name: string): string {
  return `Correct the username and the password of bridges.${name}. ${MESSAGES_KEPT}`;
}

export function failureOf(error: unknown, name: string): Outcome {
  const remedy = error instanceof SetupError ? error.remedy : certificateRemedy(error, name);
  return { kind: 'failed', reason: textOf(error), remedy, isAborted: isConnectionLoss(error) };
}

/** Returns whether an error says that an open connection has ended. The libraries give their own errors no such code. */
export function isConnectionLoss(error: unknown): boolean {
  const { code = '', message = '' } = error as NodeJS.ErrnoException;
  return /^(ECONNRESET|EPIPE|HPE_)/.test(code) || /^Connection (terminated|closed)/.test(message);
}
