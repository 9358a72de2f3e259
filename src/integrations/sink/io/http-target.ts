import { once } from 'node:events';
import {
  Agent as HttpAgent,
  request as httpRequest,
  type IncomingMessage,
  type OutgoingHttpHeaders,
} from 'node:http';
import { Agent as HttpsAgent } from 'node:https';
import { connect as openTcp } from 'node:net';
import { unescape as unescapeUrl } from 'node:querystring';
import { connect as openTls } from 'node:tls';
import { gzipSync } from 'node:zlib';
import { HIDDEN } from '../../../broker/config/redaction.js';
import { hostOf, tlsOptionsOf } from '../../../common/base/io/remote-host.js';
import type { SinkRecord } from '../../connector/sink-record.js';
import type { Outcome } from '../outcome.js';
import { BODY_FORMATS } from './http-body.js';
import { isOpen } from './open-lines.js';
import { MESSAGES_KEPT, STORED, type Target, type TargetOptions } from './target.js';

const TOO_LARGE = 413;
const DATA_ERRORS = [400, TOO_LARGE, 422];
const TIMEOUTS = [408, 504];
/** A proxy answers with this status if the server behind it drops the connection. */
const BAD_GATEWAY = 502;
/** These statuses are no response to the records, and neither is a redirection. */
const FAILURES = [...TIMEOUTS, 401, 407, 429, BAD_GATEWAY, 503];
/** A wrong header or clock must not stop a sink for days. */
const RETRY_AFTER_MS_MAX = 3_600_000;
const QUOTED_LENGTH_MAX = 200;
/** More of a refusal is read than is quoted, so that the cut leaves no part of a secret. */
const READ_LENGTH_MAX = 16_384;
/** Shorter values of headers and parameters are words such as `true`, which a refusal may have by chance. */
const TOKEN_LENGTH_MIN = 8;
const PUBLIC_HEADER = /^(content-|accept|user-agent$)/i;

/**
 * Posts each batch in one request. A line with an unclosed quote or bracket ends its request, so that it cannot
 * absorb the next record. The target follows no redirection, which would take the login to another server.
 */
export class HttpTarget implements Target {
  private readonly options: TargetOptions;
  private readonly agent: HttpAgent;
  private readonly headers: OutgoingHttpHeaders;
  private readonly closed = new AbortController();

  constructor(options: TargetOptions) {
    const { url, settings, password } = options;
    this.options = options;
    this.agent =
      url.protocol === 'https:'
        ? new HttpsAgent({ ...tlsOptionsOf(options, hostOf(url)), keepAlive: true })
        : new HttpAgent({ keepAlive: true });
    const authorization = authorizationOf(settings.username, password);
    this.headers = {
      'content-type': BODY_FORMATS[settings.format].contentType,
      'user-agent': 'shoalmq',
      ...(settings.gzip && { 'content-encoding': 'gzip' }),
      ...(authorization && { authorization }),
      ...settings.headers,
    };
  }

  prepare(records: readonly SinkRecord[]): () => Promise<Outcome> {
    const { format, gzip } = this.options.settings;
    if (records.length === 0) return () => this.reach();
    const requests = (format === 'lines' ? this.splitAfterOpenLines(records) : [records]).map(part => {
      const plain = BODY_FORMATS[format].encode(part);
      return { count: part.length, body: gzip ? gzipSync(plain, { level: 1 }) : plain };
    });
    return async () => {
      const stored = new Set<number>();
      for (const [at, { count, body }] of requests.entries()) {
        const outcome = await this.write(body);
        if (outcome.kind !== 'stored') return { ...outcome, stored };
        if (at < requests.length - 1) for (let n = 0; n < count; n++) stored.add(stored.size);
      }
      return STORED;
    };
  }

  /** An open line ends its request. The target then decides on it, because it may be valid in that target's grammar. */
  private splitAfterOpenLines(records: readonly SinkRecord[]): SinkRecord[][] {
    const { url, settings } = this.options;
    const isCsv = /csv/i.test(`${url.pathname} ${url.search} ${Object.values(settings.headers ?? {})}`);
    const parts: SinkRecord[][] = [[]];
    for (const record of records) {
      parts.at(-1)!.push(record);
      if (isOpen(record.payload, isCsv)) parts.push([]);
    }
    return parts.filter(part => part.length > 0);
  }

  private async write(body: Buffer): Promise<Outcome> {
    return this.outcomeOf(await this.post(body));
  }

  /** Posts a batch without records, because only a request shows whether the server takes the path and the login. */
  async test(): Promise<Outcome | string> {
    const { format, gzip } = this.options.settings;
    const empty = BODY_FORMATS[format].encode([]);
    const response = await this.post(gzip ? gzipSync(empty) : empty);
    const outcome = await this.outcomeOf(response);
    if (outcome.kind === 'stored') return `the server answered an empty batch with ${response.statusCode}`;
    return {
      ...outcome,
      remedy: outcome.remedy ?? 'The test has sent an empty batch, which some servers refuse.',
    };
  }

  /** A server may quote the request in its refusal, which goes into the log and the API. */
  private withoutSecrets(text: string): string {
    const { url, password } = this.options;
    const headers = Object.entries(this.headers).filter(([name]) => !PUBLIC_HEADER.test(name));
    const tokens = [
      ...url.pathname.split('/').flatMap(segment => [segment, unescapeUrl(segment)]),
      ...url.search.slice(1).split('&'),
      ...url.searchParams.values(),
      ...headers.map(([, value]) => String(value).replace(/^\w+ /, '')),
    ];
    const secrets = [
      ...(url.pathname === '/' ? [] : [url.pathname + url.search, url.pathname]),
      ...tokens.filter(token => token.length >= TOKEN_LENGTH_MIN),
      ...(password ? [password] : []),
    ];
    return secrets.reduce((rest, secret) => rest.replaceAll(secret, HIDDEN), text);
  }

  private async outcomeOf(response: IncomingMessage): Promise<Outcome> {
    const status = response.statusCode!;
    let text = '';
    for await (const chunk of response.setEncoding('utf8')) text = (text + chunk).slice(0, READ_LENGTH_MAX);
    if (status >= 200 && status < 300) return STORED;
    const { location, 'retry-after': retryAfter } = response.headers;
    const detail =
      status < 400 && location
        ? `it redirects to ${placeOf(location, this.options.url)}`
        : this.withoutSecrets(text).slice(0, QUOTED_LENGTH_MAX).trim();
    const reason = `the server answered with ${status}${detail && `: ${detail}`}`;
    if (DATA_ERRORS.includes(status)) return { kind: 'rejected', reason, isTooLarge: status === TOO_LARGE };
    const remedy = remedyOf(status, this.options.name);
    const retryAfterMs = waitMsOf(retryAfter);
    const [isTimeout, isAborted] = [TIMEOUTS.includes(status), status === BAD_GATEWAY];
    if (status < 400 || FAILURES.includes(status) || retryAfterMs !== undefined)
      return { kind: 'failed', reason, remedy, retryAfterMs, isTimeout, isAborted };
    return { kind: 'rejected', reason, remedy, isAmbiguous: true };
  }

  close(): void {
    this.closed.abort();
    this.agent.destroy();
  }

  private async post(body: Buffer): Promise<IncomingMessage> {
    const { agent, headers } = this;
    this.closed.signal.throwIfAborted();
    const request = httpRequest(this.options.url, { method: 'POST', agent, headers });
    // A server may answer 413 and close while the body is still being sent. The response counts then.
    request.on('error', () => undefined).end(body);
    try {
      return (await once(request, 'response'))[0];
    } catch (error) {
      // The server may close an idle connection just when it is reused, which is no outage.
      if (request.reusedSocket && !this.closed.signal.aborted) return this.post(body);
      throw error;
    }
  }

  /** Only opens a connection, because a request without records might upset the server. */
  private async reach(): Promise<Outcome> {
    const { url } = this.options;
    const isSecure = url.protocol === 'https:';
    const address = { host: hostOf(url), port: Number(url.port) || (isSecure ? 443 : 80) };
    const socket = isSecure
      ? openTls({ ...tlsOptionsOf(this.options, address.host), ...address })
      : openTcp(address);
    try {
      await once(socket, isSecure ? 'secureConnect' : 'connect', { signal: this.closed.signal });
    } finally {
      socket.destroy();
    }
    return STORED;
  }
}

/** Describes the target of a redirection without its path, which may repeat the secret of the sink's own. */
function placeOf(location: string, url: URL): string {
  const origin = URL.parse(location, url.href)?.origin ?? 'an invalid URL';
  return origin === url.origin ? 'another path' : origin;
}

function authorizationOf(username: string | undefined, password: string | undefined): string | undefined {
  if (username === undefined) return password && `Bearer ${password}`;
  return `Basic ${Buffer.from(`${username}:${password ?? ''}`).toString('base64')}`;
}

/** Reads Retry-After, which has seconds or a date (RFC 9110, section 10.2.3). */
function waitMsOf(header = ''): number | undefined {
  const waitMs = /^\d+(\.\d+)?$/.test(header) ? 1_000 * Number(header) : Date.parse(header) - Date.now();
  return waitMs > 0 ? Math.min(waitMs, RETRY_AFTER_MS_MAX) : undefined;
}

function remedyOf(status: number, name: string): string | undefined {
  if (status === 401 || status === 403)
    return `Correct the login or the headers of bridges.${name}. ${MESSAGES_KEPT}`;
  if (status >= 500 || status === 408 || status === 429) return undefined;
  return `Set bridges.${name}.url to an address that takes a POST in the bridge's format. ${MESSAGES_KEPT}`;
}
