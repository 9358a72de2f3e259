import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { Server as HttpsServer } from 'node:https';
import type { AddressInfo, Socket } from 'node:net';
import type { SecureContextOptions } from 'node:tls';
import { restWithoutDescriptors } from '../../../common/base/io/descriptors.js';
import { listenError } from '../../../common/base/listen-error.js';
import type { Closable } from '../../../common/base/scope.js';
import { skipProxyHeaders } from './optional-proxy-header.js';

/**
 * The HTTP server behind the metrics and administration ports. It allows few connections, small requests and short
 * waits.
 */

const CONNECTIONS_MAX = 64;
const HEADER_BYTES_MAX = 8192;
const REQUEST_TIMEOUT_MS = 5000;
const TIMEOUT_CHECK_MS = 1000;

export interface HttpListener extends Closable {
  readonly host: string;
  readonly port: number;
  /** Gives new connections another certificate. Only a server that was opened with TLS supports it. */
  renewTls(tls: SecureContextOptions): void;
  close(): Promise<void>;
}

export type Respond = (request: IncomingMessage, response: ServerResponse) => Promise<void>;

export interface HttpOptions {
  readonly tls?: SecureContextOptions | undefined;
  readonly connectionsMax?: number;
  /** Returns the number of connections that have a bound of their own, and so do not count. */
  readonly exemptCount?: () => number;
  readonly headerBytesMax?: number;
  /** True if a connection may begin with a PROXY header. It applies only without TLS. */
  readonly skipsProxyHeader?: boolean;
}

/**
 * Opens an HTTP server. If `respond` rejects, the client gets status 500 with the error message.
 *
 * @param what The server's name in error messages.
 * @param port The port to bind, or 0 for any free port.
 * @throws ShoalError SHOAL_LISTEN_IN_USE or SHOAL_LISTEN_FAILED.
 */
export async function openHttp(
  what: string,
  host: string,
  port: number,
  respond: Respond,
  {
    tls,
    connectionsMax = CONNECTIONS_MAX,
    exemptCount = () => 0,
    headerBytesMax = HEADER_BYTES_MAX,
    skipsProxyHeader,
  }: HttpOptions = {},
): Promise<HttpListener> {
  const limits = {
    maxHeaderSize: headerBytesMax,
    requestTimeout: REQUEST_TIMEOUT_MS,
    headersTimeout: REQUEST_TIMEOUT_MS,
    connectionsCheckingInterval: TIMEOUT_CHECK_MS,
  };
  const connections = new Connections(() => connectionsMax + exemptCount());
  const server =
    tls === undefined
      ? createServer(limits)
      : (await import('node:https')).createServer({
          ...limits,
          ...tls,
          handshakeTimeout: REQUEST_TIMEOUT_MS,
        });
  if (skipsProxyHeader && tls === undefined) skipProxyHeaders(server, REQUEST_TIMEOUT_MS);
  server.on('request', (request, response) => {
    connections.onRequest(request.socket, response);
    Promise.try(respond, request, response).catch(error => {
      if (response.headersSent) response.destroy();
      else
        sendBody(request, response, 500, 'text/plain', `${error instanceof Error ? error.message : error}\n`);
    });
  });
  server.on('connection', (socket: Socket) => connections.admit(socket));
  await listen(server, what, host, port);
  await restWithoutDescriptors(server);
  return {
    host,
    port: (server.address() as AddressInfo).port,
    renewTls: renewed => (server as HttpsServer).setSecureContext(renewed),
    close: () => close(server, connections),
  };
}

/**
 * Limits the number of connections. At the limit a new connection replaces the one that has been idle for the longest
 * time, so that clients which send nothing, or read nothing, cannot lock out a health probe.
 */
class Connections {
  /**
   * The connections in the order of their last activity, each with its latest response. They are found by the peer's
   * address, because under TLS a request has another socket object than its connection.
   */
  private readonly byEndpoint = new Map<string, { readonly socket: Socket; response?: ServerResponse }>();
  private readonly countMax: () => number;

  constructor(countMax: () => number) {
    this.countMax = countMax;
  }

  admit(socket: Socket): void {
    const { byEndpoint } = this;
    const endpoint = endpointOf(socket);
    byEndpoint.set(endpoint, { socket });
    socket.once('close', () => byEndpoint.get(endpoint)?.socket === socket && byEndpoint.delete(endpoint));
    if (byEndpoint.size <= this.countMax()) return;
    // If all others await a response, this finds the new connection itself.
    const [idleEndpoint, idle] = [...byEndpoint].find(
      ([, { response }]) => response?.writableEnded !== false,
    )!;
    byEndpoint.delete(idleEndpoint);
    idle.socket.destroy();
  }

  /** Also closes the connections that the HTTP server has not been given yet. */
  destroyAll(): void {
    for (const { socket } of this.byEndpoint.values()) socket.destroy();
  }

  /** Protects a connection from being replaced until the response has been written. */
  onRequest(socket: Socket, response: ServerResponse): void {
    const endpoint = endpointOf(socket);
    const connection = this.byEndpoint.get(endpoint);
    if (this.byEndpoint.delete(endpoint)) this.byEndpoint.set(endpoint, { ...connection!, response });
  }
}

function endpointOf({ remoteAddress, remotePort, localAddress }: Socket): string {
  return `${remoteAddress} ${remotePort} ${localAddress}`;
}

export function sendBody(
  request: IncomingMessage,
  response: ServerResponse,
  code: number,
  contentType: string,
  body: string,
): void {
  response.writeHead(code, {
    'Content-Type': contentType,
    'Content-Length': Buffer.byteLength(body),
    'Cache-Control': 'no-store',
  });
  response.end(request.method === 'HEAD' ? undefined : body);
}

function listen(server: Server, what: string, host: string, port: number): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once('error', (error: NodeJS.ErrnoException) => {
      reject(listenError(what, host, port, error.code ?? 'EUNKNOWN', error));
    });
    server.listen(port, host, resolve);
  });
}

function close(server: Server, connections: Connections): Promise<void> {
  return new Promise(resolve => {
    server.close(() => resolve());
    server.closeAllConnections();
    connections.destroyAll();
  });
}
