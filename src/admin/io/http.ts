import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { listenError } from '../../base/listen-error.js';
import type { Closable } from '../../base/scope.js';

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
  close(): Promise<void>;
}

/**
 * Opens an HTTP server. If `answer` rejects, the client gets status 500 with the error message.
 *
 * @param what The server's name in error messages.
 * @param port The port to bind, or 0 for any free port.
 * @throws ShoalError SHOAL_LISTEN_IN_USE or SHOAL_LISTEN_FAILED.
 */
export async function openHttp(
  what: string,
  host: string,
  port: number,
  answer: (request: IncomingMessage, response: ServerResponse) => Promise<void>,
): Promise<HttpListener> {
  const limits = {
    maxHeaderSize: HEADER_BYTES_MAX,
    requestTimeout: REQUEST_TIMEOUT_MS,
    headersTimeout: REQUEST_TIMEOUT_MS,
    connectionsCheckingInterval: TIMEOUT_CHECK_MS,
  };
  const connections = new Connections();
  const server = createServer(limits, (request, response) => {
    connections.onRequest(request.socket, response);
    answer(request, response).catch(error => {
      if (response.headersSent) response.destroy();
      else
        sendBody(request, response, 500, 'text/plain', `${error instanceof Error ? error.message : error}\n`);
    });
  });
  server.on('connection', socket => connections.admit(socket));
  await listen(server, what, host, port);
  return { host, port: (server.address() as AddressInfo).port, close: () => close(server) };
}

/**
 * Limits the number of connections. At the limit a new connection replaces the one that has been idle for the longest
 * time, so that clients which send nothing, or read nothing, cannot lock out a health probe.
 */
class Connections {
  /** The latest response of each connection, if it has had a request, in the order of their last activity. */
  private readonly responses = new Map<Socket, ServerResponse | undefined>();

  admit(socket: Socket): void {
    this.responses.set(socket, undefined);
    socket.once('close', () => this.responses.delete(socket));
    if (this.responses.size <= CONNECTIONS_MAX) return;
    // If all others await an answer, this finds the new connection itself.
    const [idle] = [...this.responses].find(([, response]) => response?.writableEnded !== false)!;
    this.responses.delete(idle);
    idle.destroy();
  }

  /** Protects a connection from being replaced until the response has been written. */
  onRequest(socket: Socket, response: ServerResponse): void {
    if (this.responses.delete(socket)) this.responses.set(socket, response);
  }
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

function close(server: Server): Promise<void> {
  return new Promise(resolve => {
    server.close(() => resolve());
    server.closeAllConnections();
  });
}
