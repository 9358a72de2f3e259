import { z } from 'zod';
import { ok, refusal } from '../control/response.js';
import { type ApiRequest, type Reply, route } from '../control/route.js';

/** A file of the built dashboard. */
export interface DashboardFile {
  readonly contentType: string;
  readonly bytes: Uint8Array;
  readonly gzipped: Uint8Array;
  readonly etag: string;
}

const webSocketListener = z.object({ kind: z.enum(['ws', 'wss']), port: z.number(), path: z.string() });

export interface DashboardSource {
  /** Returns the built files by name. */
  files(): Promise<ReadonlyMap<string, DashboardFile>>;
  webSocketListeners(): readonly z.infer<typeof webSocketListener>[];
}

/** Returns the routes that serve the dashboard. Its files hold no data, so they need no login. */
export function dashboardRoutes(source: DashboardSource) {
  const file = { method: 'GET', role: 'public', scope: 'none' } as const;
  const serve = async (name: string, { headers }: ApiRequest) =>
    reply((await source.files()).get(name), headers);
  return [
    route({
      ...file,
      path: '/',
      summary: 'Get the dashboard',
      handle: request => serve('page.html', request),
    }),
    route({
      ...file,
      path: '/dashboard/:name',
      summary: 'Get a file of the dashboard',
      params: z.object({ name: z.string() }),
      handle: request => serve(request.params.name, request),
    }),
    route({
      method: 'GET',
      path: '/api/v1/websocket-listeners',
      summary: "List the asked node's listeners to which a browser can connect",
      role: 'any',
      scope: 'none',
      response: z.object({ items: z.array(webSocketListener) }),
      handle: () => ok({ items: source.webSocketListeners() }),
    }),
  ];
}

function reply(file: DashboardFile | undefined, request: ApiRequest['headers']): Reply<never> {
  if (file === undefined) return refusal(404, 'the dashboard has no such file');
  const headers = {
    'Content-Security-Policy': policyFor(String(request.host)),
    'Cross-Origin-Opener-Policy': 'same-origin',
    'Referrer-Policy': 'no-referrer',
    'Cache-Control': 'no-cache',
    Vary: 'Accept-Encoding',
    ETag: file.etag,
  };
  if (request['if-none-match'] === file.etag) return { status: 304, headers };
  const { contentType, bytes, gzipped } = file;
  return /\bgzip\b/.test(String(request['accept-encoding']))
    ? { status: 200, contentType, bytes: gzipped, headers: { ...headers, 'Content-Encoding': 'gzip' } }
    : { status: 200, contentType, bytes, headers };
}

/** Allows only the dashboard's own files, its API, and WebSockets to the same host for its MQTT client. */
function policyFor(host: string): string {
  // A policy cannot name an IPv6 address.
  const name = /^([a-z\d.-]+)(?::\d+)?$/i.exec(host)?.[1];
  return [
    "default-src 'none'",
    "script-src 'self'",
    "style-src 'self'",
    "img-src 'self'",
    `connect-src 'self'${name === undefined ? '' : ` ws://${name}:* wss://${name}:*`}`,
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
    "require-trusted-types-for 'script'",
  ].join('; ');
}
