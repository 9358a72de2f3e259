import type { IncomingMessage } from 'node:http';
import { text as textOf } from 'node:stream/consumers';
import { ShoalError } from '../../base/errors.js';
import type { Config } from '../../config/config.js';
import { announcedUrl, readToken, tokenFile } from './token.js';

/** The administration port of one node, from the side of the commands. */
export interface AdminPort {
  readonly url: string;
  readonly token: string;
  /** Before all paths. */
  readonly scope?: string;
}

export interface AdminOptions {
  /** `http://127.0.0.1:9465`; found in the data directory when not given. */
  readonly url?: string | undefined;
  readonly tokenFile?: string | undefined;
}

/** A goodbye and the doctor take some seconds. */
const ANSWER_TIMEOUT_MS = 15_000;

/** @throws ShoalError SHOAL_ADMIN_UNREACHABLE when no node has said in the data directory where it is. */
export function findAdmin({ node }: Config, options: AdminOptions): AdminPort {
  const url = options.url ?? announcedUrl(node.dataDir);
  if (url === undefined) {
    const message = `no node of a cluster runs on the data directory ${node.dataDir}`;
    throw new ShoalError('SHOAL_ADMIN_UNREACHABLE', message);
  }
  return { url, token: readToken(options.tokenFile ?? tokenFile(node.dataDir)) };
}

/**
 * What the node answers.
 *
 * @throws ShoalError SHOAL_ADMIN_UNREACHABLE, or SHOAL_ADMIN_REFUSED with the node's own words.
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
    // Not `fetch`: it refuses ports that browsers keep away from, and loading it would be a third of a command's time.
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
