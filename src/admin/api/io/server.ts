import type { IncomingMessage, ServerResponse } from 'node:http';
import { isIP } from 'node:net';
import { Readable } from 'node:stream';
import {
  type FastifyError,
  type FastifyInstance,
  type FastifyReply,
  type FastifyRequest,
  fastify,
} from 'fastify';
import { isLoopback } from '../../../broker/config/security.js';
import type { Log } from '../../../common/base/env.js';
import { clean } from '../../control/finding.js';
import { forbidden, invoke } from '../../control/invoke.js';
import { RAW_TYPE, splitRaw } from '../../control/raw-body.js';
import { type Refusal, refusal } from '../../control/response.js';
import { isChange, type Method, type Reply, type Route } from '../../control/route.js';
import { audit } from '../audit.js';
import { bodyShapeError } from '../body-shape.js';
import { isEmqxPath, STREAM_TYPE } from '../openapi.js';
import type { Denial, Gate, Login } from './gate.js';

export interface ApiServerOptions {
  /** The value of `admin.host`. */
  readonly host: string;
  /** The value of `admin.allowedHosts`. */
  readonly allowedHosts?: readonly string[];
  readonly gate: Gate;
  readonly routes: readonly Route[];
  readonly log: Log;
}

export type RequestListener = (request: IncomingMessage, response: ServerResponse) => void;

/** The default body limit fits the largest map value in Base64, with the JSON around it. */
const BODY_BYTES_MAX = 128 * 1024;
const PARAMETER_LENGTH_MAX = 65_535;
const METHODS: readonly Method[] = ['GET', 'POST', 'PUT', 'DELETE'];
/** A stream ends this long after its caller's key was deleted, at the latest. */
const STREAM_CHECK_MS = 1_000;
/** A stream has an empty line this often, because proxies cut a response that stays silent. */
export const STREAM_HEARTBEAT_MS = 15_000;

const HEADERS = { 'Cache-Control': 'no-store', 'X-Content-Type-Options': 'nosniff' };

/** Without a reason, each signal would make an error with a stack trace. */
const ENDED = new Error('the request has ended');
const NEVER_ABORTED = new AbortController().signal;

declare module 'fastify' {
  interface FastifyRequest {
    login: Login | undefined;
    /** The bytes that follow the JSON. */
    bytes: Buffer | undefined;
  }
}

const EMQX_CODES: Readonly<Record<number, string>> = {
  400: 'INVALID_PARAMETER',
  401: 'BAD_API_KEY_OR_SECRET',
  403: 'UNAUTHORIZED_ROLE',
  404: 'NOT_FOUND',
  429: 'TOO_MANY_REQUESTS',
  500: 'INTERNAL_ERROR',
  503: 'SERVICE_UNAVAILABLE',
  504: 'SERVICE_UNAVAILABLE',
};

/** Builds the fastify application for a table of routes, and returns the function that serves its requests. */
export async function createApiServer(options: ApiServerOptions): Promise<RequestListener> {
  const { routes, gate, log } = options;
  const app = newApplication(log);
  // Access is checked before the body is read, so that a stranger cannot make the node buffer or parse anything.
  app.addHook('onRequest', (request, reply, proceed) => {
    const route = routeOf(request);
    const login = authenticate(request, route, options);
    if (login !== undefined && 'status' in login) return send(reply, login);
    request.login = login;
    const refused = route && forbidden(route, login?.caller);
    if (refused !== undefined) return respond(route!, reply, refused);
    // A body is JSON whatever its declared type, because `curl -d` declares a form and older commands declare nothing.
    if (!route?.takesBytes || request.headers['content-type'] !== RAW_TYPE)
      request.raw.headers['content-type'] = 'application/json';
    proceed();
  });
  const respond = (route: Route, reply: FastifyReply, response: Reply) => {
    const { url, body, ip: address = '' } = reply.request;
    const caller = reply.request.login?.caller;
    if (caller !== undefined) audit(log, route, { url, body, address, caller }, response.status);
    send(reply, response);
  };
  const handle = async (route: Route, request: FastifyRequest, reply: FastifyReply) => {
    const { params, query, body, bytes, headers, login, ip: address = '' } = request;
    // Logging out must work without a majority, and a login link is checked when its session is used.
    const denial = login && (await gate.confirm(login, isChange(route) && route.scope !== 'none'));
    if (denial !== undefined) return respond(route, reply, denial);
    const signal = isChange(route) && !route.waits && !route.isStream ? NEVER_ABORTED : closeSignal(reply);
    if ((route.isStream || route.waits) && login !== undefined)
      endWhenRevoked(reply, signal, () => gate.isValid(login));
    const raw = { params, query, body, bytes, headers, address, caller: login?.caller, signal };
    const response = await invoke(route, raw);
    // The login may have ended since the last check.
    if (route.waits && !gate.isValid(login!)) reply.raw.destroy();
    respond(route, reply, response);
  };
  for (const route of routes)
    app.route({
      method: route.method,
      url: route.path,
      config: { route },
      bodyLimit: route.bodyBytesMax ?? BODY_BYTES_MAX,
      // If the handler returned its promise, fastify would also watch the stream of each response.
      handler: (request, reply) =>
        void handle(route, request, reply).catch(error => send(reply, refusalOf(error, request, log))),
    });
  await app.ready();
  return app.routing;
}

/** Returns an application without routes, which parses bodies and answers errors in the API's format. */
function newApplication(log: Log): FastifyInstance {
  // The routes have zod schemas. Without these stand-ins, fastify would load its own schema compilers.
  const unused = () => () => undefined as never;
  const app = fastify({
    bodyLimit: BODY_BYTES_MAX,
    exposeHeadRoutes: false,
    routerOptions: { maxParamLength: PARAMETER_LENGTH_MAX },
    schemaController: { compilersFactory: { buildValidator: unused, buildSerializer: unused } },
    frameworkErrors: (_error, _request, reply) =>
      send(reply, refusal(400, 'the path is not percent-encoded UTF-8')),
  });
  app.decorateRequest('login').decorateRequest('bytes');
  app.addContentTypeParser('application/json', { parseAs: 'buffer' }, parseJson);
  app.addContentTypeParser(RAW_TYPE, { parseAs: 'buffer' }, parseRaw);
  app.setErrorHandler((error: FastifyError, request, reply) => send(reply, refusalOf(error, request, log)));
  app.setNotFoundHandler((request, reply) => {
    const [path = ''] = request.url.split('?', 1);
    const allowed = METHODS.filter(method => app.findRoute({ method, url: path }) !== null).join(', ');
    if (allowed === '')
      return send(reply, refusal(404, 'no such route; GET /api/v1/openapi.json lists all routes'));
    return send(reply, { ...refusal(405, `${clean(path)} takes ${allowed}`), headers: { Allow: allowed } });
  });
  return app;
}

/** Returns undefined for a public route. */
function authenticate(
  { headers, ip = '' }: FastifyRequest,
  route: Route | undefined,
  { host, allowedHosts = [], gate }: ApiServerOptions,
): Login | Denial | undefined {
  if ((isLoopback(host) || allowedHosts.length > 0) && !isOwnName(headers.host ?? '', allowedHosts))
    return refusal(421, 'the Host header names another server than this one; admin.allowedHosts adds names');
  return route?.role === 'public' ? undefined : gate.authenticate(headers, ip);
}

/**
 * Returns whether the Host header is safe from DNS rebinding, by which a web page could reach a port on loopback.
 * Anyone can point a name here, but not an IP address. Beyond loopback the port has names that the node cannot know.
 */
function isOwnName(header: string, allowedHosts: readonly string[]): boolean {
  const name = /^(\[[^\]]*\]|[^:]*)(?::\d+)?$/.exec(header)?.[1]?.toLowerCase();
  if (name === undefined || name === '') return false;
  const bare = name.replace(/^\[(.*)\]$/, '$1');
  return isIP(bare) !== 0 || bare === 'localhost' || allowedHosts.some(host => host.toLowerCase() === bare);
}

function routeOf({ routeOptions }: FastifyRequest): Route | undefined {
  return (routeOptions.config as { readonly route?: Route }).route;
}

type Parsed = (error: Error | null, body?: unknown) => void;

function parseJson(request: FastifyRequest, body: Buffer, done: Parsed): void {
  let error = bodyShapeError(body, routeOf(request)?.bodyValuesMax);
  let value: unknown;
  try {
    if (error === undefined && body.length > 0) value = JSON.parse(body.toString());
  } catch {
    error = 'the body is not JSON';
  }
  done(error === undefined ? null : Object.assign(new Error(error), { statusCode: 400 }), value);
}

function parseRaw(request: FastifyRequest, body: Buffer, done: Parsed): void {
  const [json, bytes] = splitRaw(body);
  request.bytes = bytes;
  parseJson(request, json, done);
}

function refusalOf(error: FastifyError, { routeOptions }: FastifyRequest, log: Log): Refusal {
  const { statusCode = 500 } = error;
  if (statusCode === 413) return refusal(413, `a body has ${routeOptions.bodyLimit} bytes at most`);
  if (statusCode < 500) return refusal(statusCode, error.message);
  log.error(
    { err: error, route: `${routeOptions.method} ${routeOptions.url}` },
    'a request to the API failed',
  );
  return refusal(500, "the node failed unexpectedly (HTTP status 500); the node's log has the details");
}

function closeSignal({ raw }: FastifyReply): AbortSignal {
  if (raw.destroyed) return AbortSignal.abort();
  const closed = new AbortController();
  raw.once('close', () => closed.abort(ENDED));
  return closed.signal;
}

function endWhenRevoked({ raw }: FastifyReply, closed: AbortSignal, isValid: () => boolean): void {
  if (closed.aborted) return;
  const timer = setInterval(() => isValid() || raw.destroy(), STREAM_CHECK_MS);
  closed.addEventListener('abort', () => clearInterval(timer));
}

function send(reply: FastifyReply, response: Reply): void {
  const { request } = reply;
  reply.code(response.status).headers(HEADERS);
  if (response.headers !== undefined) reply.headers(response.headers);
  // The connection is closed so that the node does not read the rest of a refused body.
  if (response.status >= 400 && !request.raw.complete) reply.header('Connection', 'close');
  if ('items' in response) sendStream(reply, response.items);
  else if ('bytes' in response) reply.type(response.contentType).send(response.bytes);
  else if (!('body' in response)) reply.send();
  else {
    const body = isEmqxPath(request.url) ? emqxBody(response.status, response.body) : response.body;
    // A text leaves in one piece with the headers. Without a serializer, fastify would add a charset to the type.
    reply
      .type('application/json')
      .serializer(String)
      .send(`${JSON.stringify(body)}\n`);
  }
}

function sendStream(reply: FastifyReply, items: AsyncIterable<unknown>): FastifyReply {
  const { raw } = reply;
  const lines = Readable.from(linesOf(items), { objectMode: false });
  // Each write of `lines` ends with a line, so a heartbeat never divides one.
  const heartbeat = setInterval(() => {
    if (raw.headersSent && !raw.writableEnded && !raw.writableNeedDrain) raw.write('\n');
  }, STREAM_HEARTBEAT_MS);
  lines.once('close', () => clearInterval(heartbeat));
  // Without this header, nginx holds a response back until its buffer is full.
  return reply.type(STREAM_TYPE).header('X-Accel-Buffering', 'no').send(lines);
}

/** The first line is empty. It makes the headers leave at once, so that the caller knows that the stream has begun. */
async function* linesOf(items: AsyncIterable<unknown>): AsyncIterable<string> {
  yield '\n';
  for await (const item of items) yield `${JSON.stringify(item)}\n`;
}

function emqxBody(status: number, body: unknown): unknown {
  const { error, code = EMQX_CODES[status] ?? 'BAD_REQUEST' } = body as Partial<Refusal['body']>;
  return status >= 400 && error !== undefined ? { code, message: error } : body;
}
