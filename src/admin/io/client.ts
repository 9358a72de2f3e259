import type { IncomingMessage } from 'node:http';
import { text as textOf } from 'node:stream/consumers';
import { ShoalError } from '../../base/errors.js';
import type { Config } from '../../config/config.js';
import { announcedUrl, readToken, tokenFile } from './token.js';

/** The address and token with which a command reaches a node's administration port. */
export interface AdminPort {
  readonly url: string;
  readonly token: string;
  /** A prefix for all request paths, which selects a store group. */
  readonly scope?: string;
}

export interface AdminOptions {
  /** The port's URL, such as `http://127.0.0.1:9465`. By default it is read from the data directory. */
  readonly url?: string | undefined;
  readonly tokenFile?: string | undefined;
}

/** The timeout is generous, because leaving the cluster and running the doctor take several seconds. */
const ANSWER_TIMEOUT_MS = 15_000;

/**
 * Finds a node's administration port from the options or the data directory.
 *
 * @throws ShoalError SHOAL_ADMIN_UNREACHABLE if no node has written its URL to the data directory.
 */
export function findAdmin({ node }: Config, options: AdminOptions): AdminPort {
  const url = options.url ?? announcedUrl(node.dataDir);
  if (url === undefined) {
    const message = `no node of a cluster runs on the data directory ${node.dataDir}`;
    throw new ShoalError('SHOAL_ADMIN_UNREACHABLE', message);
  }
  return { url, token: readToken(options.tokenFile ?? tokenFile(node.dataDir)) };
}

/**
 * Sends a request to the administration port, and returns the parsed response.
 *
 * @throws ShoalError SHOAL_ADMIN_UNREACHABLE, or SHOAL_ADMIN_REFUSED with the node's error message.
 */
export async function askAdmin<T>(
  { url, token, scope = '' }: AdminPort,
  method: 'GET' | 'POST',
  path: string,
  body?: object,
): Promise<T> {
  const signal = AbortSignal.timeout(ANSWER_TIMEOUT_MS);
  let status: number | undefined;
  let text: string;
  try {
    const target = new URL(scope + path, url);
    // `fetch` is avoided because it refuses ports that browsers block, and loading it takes a third of a command's
    // time.
    const { request } = await (target.protocol === 'https:' ? import('node:https') : import('node:http'));
    const options = { method, headers: { Authorization: `Bearer ${token}` }, signal };
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      request(target, options, resolve).on('error', reject).end(JSON.stringify(body));
    });
    status = response.statusCode;
    text = await textOf(response);
  } catch (cause) {
    const { code, message } = cause as NodeJS.ErrnoException;
    const reason = signal.aborted ? `within ${ANSWER_TIMEOUT_MS / 1_000} s` : (code ?? message);
    throw new ShoalError('SHOAL_ADMIN_UNREACHABLE', `no answer from ${url} (${reason})`, { cause });
  }
  const answer = parsed(text);
  if (status === 200 && answer !== undefined) return answer as T;
  const words = answer?.error ?? `${url} is not the administration port of a node (HTTP status ${status})`;
  throw new ShoalError('SHOAL_ADMIN_REFUSED', String(words));
}

function parsed(text: string): { readonly error?: unknown } | undefined {
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === 'object' && value !== null ? value : undefined;
  } catch {
    return undefined;
  }
}
