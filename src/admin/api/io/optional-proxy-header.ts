import type { Server } from 'node:http';
import type { Socket } from 'node:net';
import { ProxyHeaderParser } from '../../../broker/transport/io/proxy-protocol.js';
import { containErrors } from '../../../common/base/connection-error.js';

/**
 * Lets the connections of a plain HTTP server begin with a PROXY header, which some load balancers send with each health
 * check. The header's content is ignored. Call it before any other listener for connections is added.
 */
export function skipProxyHeaders(server: Server, timeoutMs: number): void {
  const httpListeners = server.listeners('connection');
  server.removeAllListeners('connection');
  server.on('connection', (socket: Socket) =>
    skipHeader(socket, timeoutMs, () => {
      for (const listener of httpListeners) listener.call(server, socket);
    }),
  );
}

/** Reads until it is known where the request begins, puts that part back, and calls `serve`. The parser bounds the input. */
function skipHeader(socket: Socket, timeoutMs: number, serve: () => void): void {
  const parser = new ProxyHeaderParser();
  const chunks: Buffer[] = [];
  const destroy = () => socket.destroy();
  const timer = setTimeout(destroy, timeoutMs).unref();
  const onData = (chunk: Buffer) => containErrors(() => parse(chunk), destroy);
  const parse = (chunk: Buffer) => {
    chunks.push(chunk);
    const header = parser.push(chunk);
    if (header.kind === 'more') return;
    clearTimeout(timer);
    socket.pause().off('data', onData).off('end', destroy).off('error', destroy);
    socket.unshift(header.kind === 'header' ? header.rest : Buffer.concat(chunks));
    serve();
    socket.resume();
  };
  socket.on('data', onData).on('end', destroy).on('error', destroy);
  socket.once('close', () => clearTimeout(timer));
}
