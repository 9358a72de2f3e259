/**
 * An unexpected exception in the work for one connection ends only that connection, so that no client can stop a thread
 * by finding a bug. A failed assertion concerns state that connections share, and still stops the thread.
 */
import { AssertionError } from './assert.js';

export const CONNECTION_ERROR = 'an internal error has ended the connection';

/** Returns whether a reason comes from `reasonForError`. Only its beginning counts, because the rest may quote a client. */
export function isConnectionError(reason: string): boolean {
  return reason.startsWith(CONNECTION_ERROR);
}

/** Rethrows an exception that the thread must not survive. */
export function rethrowIfFatal(error: unknown): void {
  if (error instanceof AssertionError) throw error;
}

/** Returns the reason for closing a connection, with the error and its place, unless the error is fatal. */
export function reasonForError(error: unknown): string {
  rethrowIfFatal(error);
  const lines = ((error as Error | undefined)?.stack ?? String(error)).split('\n', 2);
  return `${CONNECTION_ERROR} (${lines.map(line => line.trim()).join(' ')})`;
}

/** Runs work for one connection. If it throws, `close` gets the reason for the log. */
export function containErrors(work: () => void, close: (reason: string) => void): void {
  try {
    work();
  } catch (error) {
    close(reasonForError(error));
  }
}
