import type { IncomingMessage } from 'node:http';
import { text as textOf } from 'node:stream/consumers';
import { finished } from 'node:stream/promises';
import type { Config } from '../../../broker/config/config.js';
import { shownUrl } from '../../../broker/config/redaction.js';
import { NO_BYTES } from '../../../common/base/bytes.js';
import { ShoalError } from '../../../common/base/errors.js';
import { jsonOf } from '../../../common/base/json.js';
import { joinRaw, RAW_TYPE, splitRaw } from '../../control/raw-body.js';
import type { Method } from '../../control/route.js';
import {
  type HttpRequest,
  type InputArguments,
  type InputOf,
  type ItemOf,
  type ListName,
  type Pages,
  type ResultOf,
  type RouteName,
  readPages,
  requestOf,
} from '../calls.js';
import { announcedCertificate, announcedUrl, readToken, tokenFile } from './token.js';

/** The address and token with which a command reaches a node's administration port. */
export interface AdminPort {
  readonly url: string;
  /** The node's token, or an API key as KEY:SECRET. */
  readonly token: string;
  /** The certificate from the node's data directory. It is trusted whatever its issuer and names. */
  readonly certificate?: string | undefined;
  /** A prefix for all request paths, which selects a store group. */
  readonly scope?: string;
  /** The time for which the route itself may wait. It is added to the time-out. */
  readonly waitMs?: number;
}

export interface AdminOptions {
  /** The port's URL, such as `http://127.0.0.1:9465`. By default it is read from the data directory. */
  readonly url?: string | undefined;
  readonly tokenFile?: string | undefined;
}

/** The timeout is generous, because leaving the cluster and running the doctor take several seconds. */
const RESPONSE_TIMEOUT_MS = 15_000;

/** The default remedy of a refusal names a command that a standalone node refuses too. */
const STANDALONE_REMEDY =
  'A single node needs no cluster commands: /readyz on its metrics port and "shoalmq kv ranges" show its state.';

/**
 * Finds a node's administration port from the options or the data directory.
 *
 * @param hint a likely reason why no node is found, which the error then gives as its remedy.
 * @throws ShoalError SHOAL_ADMIN_UNREACHABLE if no node has written its URL to the data directory.
 */
export function findAdmin({ node }: Config, options: AdminOptions, hint?: string): AdminPort {
  const url = options.url === undefined ? announcedUrl(node.dataDir) : urlOf(options.url);
  if (url === undefined) {
    const message = `no node runs on the data directory ${node.dataDir}`;
    throw new ShoalError(
      'SHOAL_ADMIN_UNREACHABLE',
      message,
      hint === undefined ? {} : { remedy: `${hint}.` },
    );
  }
  const certificate = options.url === undefined ? announcedCertificate(node.dataDir) : undefined;
  return { url, token: readToken(options.tokenFile ?? tokenFile(node.dataDir)), certificate };
}

/** Takes `HOST:PORT` as plain HTTP. */
function urlOf(text: string): string {
  const url = text.includes('://') ? text : `http://${text}`;
  if (/^https?:/i.test(url) && URL.canParse(url)) return url;
  throw new ShoalError('SHOAL_ADMIN_UNREACHABLE', '--url is not the address of an HTTP port', {
    remedy: 'Write it as http://127.0.0.1:9465, or with https:// if the port has a certificate.',
  });
}

/**
 * Returns the path below which a proxy serves the port, without a final slash. A URL that was copied from a call of the
 * API, and so ends with `/api/v1` or one of its routes, has the same prefix.
 */
export function prefixOf(url: string): string {
  return new URL(url).pathname.replace(/\/api\/v[15](\/.*)?$|\/+$/, '');
}

/**
 * Calls a route of the administration port.
 *
 * @throws ShoalError SHOAL_ADMIN_UNREACHABLE, or SHOAL_ADMIN_REFUSED with the node's error message.
 */
export async function call<Name extends RouteName>(
  port: AdminPort,
  name: Name,
  ...[input]: InputArguments<Name>
): Promise<ResultOf<Name>> {
  const [result] = await exchange<ResultOf<Name>>(port, requestOf(name, input));
  return result;
}

/** Gathers the chunks of a response. */
export interface ResponseBody {
  add(chunk: Buffer): void;
  take(): Buffer;
}

function newResponseBody(): ResponseBody {
  const chunks: Buffer[] = [];
  return { add: chunk => chunks.push(chunk), take: () => Buffer.concat(chunks) };
}

/** Calls a route whose request or answer may have bytes behind its JSON. */
export function callWithBytes<Name extends RouteName>(
  port: AdminPort,
  name: Name,
  input: InputOf<Name>,
  { bytes, into }: { readonly bytes?: Uint8Array; readonly into?: ResponseBody } = {},
): Promise<[result: ResultOf<Name>, bytes: Buffer]> {
  const request = requestOf(name, input);
  return exchange(
    port,
    bytes === undefined ? request : { ...request, body: joinRaw(request.body ?? {}, [bytes]) },
    into,
  );
}

/** Calls a route that answers with a page, until the list has `input.limit` items or ends. */
export function callPages<Name extends ListName>(
  port: AdminPort,
  name: Name,
  input: InputOf<Name>,
): Promise<Pages<ItemOf<Name>>> {
  return readPages(name, input, ({ method, path }) => requestAdmin(port, method, path));
}

/** Sends a request whose path is percent-encoded, and returns the parsed response, or undefined for status 204. */
export async function requestAdmin<T>(
  port: AdminPort,
  method: Method,
  path: string,
  body?: object,
): Promise<T> {
  const [result] = await exchange<T>(port, { method, path, body });
  return result;
}

async function exchange<T>(
  port: AdminPort,
  request: HttpRequest,
  into = newResponseBody(),
): Promise<[T, Buffer]> {
  const signal = AbortSignal.timeout(RESPONSE_TIMEOUT_MS + (port.waitMs ?? 0));
  let response: IncomingMessage;
  try {
    response = await send(port, request, signal);
    await finished(response.on('data', chunk => into.add(chunk)));
  } catch (cause) {
    throw unreachable(port, cause, signal.aborted);
  }
  const [status, all] = [response.statusCode!, into.take()];
  const [json, bytes] = response.headers['content-type'] === RAW_TYPE ? splitRaw(all) : [all, NO_BYTES];
  const text = json.toString();
  const result = parsed(text);
  if (status === 204 || (status < 300 && result !== undefined)) return [result as T, bytes];
  throw refused(port, request.path, status, text);
}

/**
 * Calls a route that answers with a stream, and yields its items until the node ends it.
 *
 * @throws ShoalError SHOAL_ADMIN_UNREACHABLE, or SHOAL_ADMIN_REFUSED with the node's error message.
 */
export async function* streamAdmin<T>(
  port: AdminPort,
  method: Method,
  path: string,
  body?: object,
  signal?: AbortSignal,
): AsyncIterable<T> {
  const ended = new AbortController();
  signal?.addEventListener('abort', () => ended.abort());
  const timer = setTimeout(() => ended.abort(), RESPONSE_TIMEOUT_MS);
  try {
    const response = await send(port, { method, path, body }, ended.signal);
    if (response.statusCode !== 200) throw refused(port, path, response.statusCode!, await textOf(response));
    clearTimeout(timer);
    let rest = '';
    for await (const chunk of response.setEncoding('utf8')) {
      const lines = (rest + chunk).split('\n');
      rest = lines.pop()!;
      for (const line of lines) if (line !== '') yield JSON.parse(line) as T;
    }
  } catch (cause) {
    throw cause instanceof ShoalError ? cause : unreachable(port, cause, ended.signal.aborted);
  } finally {
    clearTimeout(timer);
    ended.abort();
  }
}

/** A request that has timed out has not been carried out (RFC 9110, 15.5.9). A node that pauses can cause that itself. */
async function send(port: AdminPort, request: HttpRequest, signal: AbortSignal): Promise<IncomingMessage> {
  const response = await sendOnce(port, request, signal);
  if (response.statusCode !== 408) return response;
  response.destroy();
  return sendOnce(port, request, signal);
}

function sendOnce(
  { url, token, certificate, scope = '' }: AdminPort,
  { method, path, body, headers: conditions }: HttpRequest,
  signal: AbortSignal,
): Promise<IncomingMessage> {
  const origin = new URL('/', url);
  // `fetch` is avoided because it refuses ports that browsers block, and loading it takes a third of a command's time.
  // An `import` of these modules would load it too.
  const { request } = process.getBuiltinModule(origin.protocol === 'https:' ? 'node:https' : 'node:http');
  const isRaw = Buffer.isBuffer(body);
  const content = isRaw ? body : (JSON.stringify(body) ?? '');
  const authorization = token.includes(':')
    ? `Basic ${Buffer.from(token).toString('base64')}`
    : `Bearer ${token}`;
  const headers = {
    ...conditions,
    Authorization: authorization,
    'Content-Length': Buffer.byteLength(content),
    ...(isRaw && { 'Content-Type': RAW_TYPE }),
  };
  // The path bypasses the URL parser, which would resolve a name such as "..".
  const options = {
    method,
    path: prefixOf(url) + scope + path,
    headers,
    signal,
    ...(certificate !== undefined && trustOnly(certificate)),
  };
  return new Promise((resolve, reject) => request(origin, options, resolve).on('error', reject).end(content));
}

function trustOnly(ca: string): object {
  return { ca, allowPartialTrustChain: true, checkServerIdentity: () => undefined };
}

const RESET_REMEDY =
  'The port has closed the connection at once. Check http or https in the URL, and read the log of the node: it may be stopping, or have run out of file descriptors.';

function unreachable({ url, waitMs = 0 }: AdminPort, cause: unknown, isLate: boolean): ShoalError {
  const { code, message } = cause as NodeJS.ErrnoException;
  const reason = isLate ? `within ${(RESPONSE_TIMEOUT_MS + waitMs) / 1_000} s` : (code ?? message);
  return new ShoalError('SHOAL_ADMIN_UNREACHABLE', `no answer from ${shownUrl(url)} (${reason})`, {
    cause,
    ...(!isLate && (code === 'ECONNRESET' || code === 'EPIPE') && { remedy: RESET_REMEDY }),
  });
}

function refused({ url }: AdminPort, path: string, status: number, text: string): ShoalError {
  if (status === 408)
    return new ShoalError('SHOAL_ADMIN_UNREACHABLE', `the request to ${shownUrl(url)} has timed out`, {
      remedy: 'The node or the network is overloaded. Run the command again.',
    });
  const words =
    parsed(text)?.error ??
    `${shownUrl(url)} is not the administration port of a node (HTTP status ${status})`;
  const remedy = remedyFor(path, status, String(words));
  return new ShoalError('SHOAL_ADMIN_REFUSED', String(words), {
    cause: parsed(text),
    ...(remedy !== undefined && { remedy }),
  });
}

/** Returns undefined if the error's default remedy fits, which refers to the state of the cluster. */
function remedyFor(path: string, status: number, words: string): string | undefined {
  if (words.startsWith('this node is in no cluster')) return STANDALONE_REMEDY;
  if (words.startsWith('no such route'))
    return 'If the node runs an earlier release than this command, address an upgraded node with --url.';
  if (status === 401 || status === 403)
    return 'Name a file with the right token or API key with --token-file.';
  if (status === 412) return 'Look at the present settings, and run the command again.';
  return path.startsWith('/api/') && status < 500 ? 'Add --help to the command for examples.' : undefined;
}

function parsed(text: string): { readonly error?: unknown } | undefined {
  const value = jsonOf(text);
  return typeof value === 'object' && value !== null ? value : undefined;
}
