import { clean } from '../../control/finding.js';

const REASON_LENGTH_MAX = 300;

/** The fields that the errors of the library, of OAuth and of sockets may have. */
interface Failure extends Error {
  readonly error?: string;
  readonly error_description?: string;
  readonly status?: number;
  readonly code?: string;
}

/** Describes the innermost error. Its other fields stay out, because they may hold tokens. */
export function reasonOf(thrown: unknown): string {
  let failure = thrown as Failure;
  // The message of a syntax error quotes the response.
  while (failure.cause instanceof Error && !(failure.cause instanceof SyntaxError)) failure = failure.cause;
  const status = failure.status ?? (failure.cause as Failure | undefined)?.status;
  const detail = failure.error_description ?? (status && `HTTP status ${status}`);
  const what = failure.error || failure.message || failure.code;
  return clean(detail ? `${what} (${detail})` : String(what)).slice(0, REASON_LENGTH_MAX);
}

/** Returns whether the token endpoint has refused the client's own login (RFC 6749, 5.2). */
export function refusesClient(thrown: unknown): boolean {
  const { error, status } = thrown as Failure;
  return error === 'invalid_client' || status === 401;
}
