/**
 * WebSockets as a layer over the listeners of TCP and TLS, so they share their fast paths and their limits. `node:http`
 * parses the request, and the package `ws` answers it. Both see only a temporary stream, and `FramedSocket` then takes over.
 */

import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { Duplex } from 'node:stream';
import { WebSocketServer } from 'ws';
import { NO_BYTES } from '../../../../common/base/bytes.js';
import { containErrors } from '../../../../common/base/connection-error.js';
import type { Newcomer } from '../../connect-budget.js';
import { ReceiveMemory } from '../../receive-memory.js';
import type { Accept, ClientCertificate, ClientSocket, Listener, ListenerCounters } from '../../transport.js';
import { listenTcp, type TcpImplementation } from '../tcp/tcp.js';
import { listenTls } from '../tls/tls.js';
import type { TlsFiles } from '../tls/tls-files.js';
import type { WsListenOptions } from './ws.js';
import { FramedSocket, type RequestReader } from './ws-framed-socket.js';
import {
  failsAtPing,
  forwardedAddress,
  HEADER_BYTES_MAX,
  type HeaderOf,
  type HttpRefusal,
  handshakeResponse,
  needsSinglePackets,
  REFUSALS,
  recordBytesFor,
  servedPaths,
  upgradeFailure,
  wrongPath,
} from './ws-handshake.js';

/** The parser gets this much at a time, because it makes objects for all the requests that follow the first one. */
const PARSED_BYTES_MAX = 512;

/** A connection between its acceptance and its upgrade, as the stream that `node:http` and `ws` expect. */
class Visit extends Duplex implements RequestReader, Newcomer {
  readonly framed: FramedSocket;
  readonly socket: ClientSocket;
  /** True once a request has been answered. All further input is then ignored. */
  isAnswered = false;
  /** The part of the present read that the parser has not got. */
  unparsed: Buffer = NO_BYTES;
  #receivedBytes = 0;
  readonly #listener: NodeListener;
  readonly #timer: NodeJS.Timeout;

  constructor(listener: NodeListener, socket: ClientSocket) {
    super();
    this.#listener = listener;
    this.socket = socket;
    this.framed = new FramedSocket(socket, listener.options, this);
    this.#timer = setTimeout(() => this.evict('It has timed out.'), listener.options.handshakeTimeoutMs());
    void socket.remoteAddress; // The log needs the address, which a closed socket no longer has.
  }

  get memory(): ReceiveMemory {
    return this.#listener.memory;
  }

  onRequestBytes(bytes: Buffer): void {
    const copy = Buffer.from(bytes);
    this.memory.endTurn();
    if (this.isAnswered) return;
    if (this.#receivedBytes === 0) this.#listener.http.emit('connection', this);
    this.#receivedBytes += copy.length;
    containErrors(
      () => this.#parse(copy),
      reason => this.#reject(reason),
    );
    if (!this.isAnswered)
      this.#listener.options.budget?.hold(this, Math.min(this.#receivedBytes, HEADER_BYTES_MAX));
  }

  /** `push` might buffer the bytes, but a request must be answered before the frames that follow it are read. */
  #parse(bytes: Buffer): void {
    for (let at = 0; at < bytes.length && !this.isAnswered; at += PARSED_BYTES_MAX) {
      this.unparsed = bytes.subarray(at + PARSED_BYTES_MAX);
      this.emit('data', bytes.subarray(at, at + PARSED_BYTES_MAX));
    }
    this.unparsed = NO_BYTES;
  }

  onClose(): void {
    this.release();
    this.destroy();
  }

  /** Ends the handshake's time-out and its place in the budget. */
  release(): void {
    this.isAnswered = true;
    clearTimeout(this.#timer);
    this.#listener.options.budget?.release(this);
  }

  evict(text: string): void {
    this.#reject(upgradeFailure({ text }));
  }

  #reject(reason: string): void {
    this.release();
    this.#listener.report(this.socket, reason);
    this.socket.destroy();
  }

  /** Answers with an error, and closes. */
  refuse(refusal: HttpRefusal): void {
    if (this.isAnswered) return;
    this.release();
    this.#listener.report(this.socket, upgradeFailure(refusal));
    const { status, text } = refusal;
    const lines = [`HTTP/1.1 ${status}`, 'Content-Type: text/plain', `Content-Length: ${text.length}`];
    this.end(`${lines.join('\r\n')}\r\nConnection: close\r\n\r\n${text}`);
  }

  override _read(): void {}

  override _write(bytes: Buffer, _encoding: string, done: () => void): void {
    this.socket.write(bytes);
    done();
  }

  override _final(done: () => void): void {
    this.release();
    this.socket.end();
    done();
  }
}

class NodeListener implements Listener {
  readonly transport: 'ws' | 'wss';
  readonly options: WsListenOptions;
  readonly http: Server = createServer({
    maxHeaderSize: HEADER_BYTES_MAX,
    requireHostHeader: false,
    shouldUpgradeCallback: hasNoBody,
  });
  /** Takes the input of requests, which is copied out at once. */
  readonly memory = new ReceiveMemory();
  readonly #accept: Accept;
  readonly #paths: ReadonlySet<string> | undefined;
  readonly #upgrades = new WebSocketServer({
    noServer: true,
    clientTracking: false,
    perMessageDeflate: false,
  });
  #sockets!: Listener;
  #accepted = 0;
  #handshakeFailed = 0;

  constructor(options: WsListenOptions, accept: Accept) {
    this.transport = options.tls === undefined ? 'ws' : 'wss';
    this.options = options;
    this.#accept = accept;
    this.#paths = servedPaths(options.path);
    this.#upgrades.on('wsClientError', (error, visit) =>
      (visit as Visit).refuse({ status: '400 Bad Request', text: `${error.message}.` }),
    );
    // The server must answer no request by itself, because it would then go on reading.
    for (const event of ['request', 'checkExpectation'] as const)
      this.http.on(event, (request, response) => this.#request(request, response));
    this.http.on('connect', (_request, visit) => (visit as Visit).refuse(REFUSALS.plain));
    this.http.on('upgrade', (request, visit, head) => this.#upgrade(request, visit as Visit, head));
    this.http.on('clientError', (_error, visit) => (visit as Visit).refuse(REFUSALS.noHttp));
  }

  async listen(implementation: TcpImplementation): Promise<void> {
    const options = { ...this.options, upgradesTo: this.transport };
    const { tls } = options;
    const accept: Accept = socket => new Visit(this, socket).framed;
    this.#sockets = await (tls === undefined
      ? listenTcp(options, accept, implementation)
      : listenTls({ ...options, tls }, accept, implementation));
  }

  get host(): string {
    return this.#sockets.host;
  }

  get port(): number {
    return this.#sockets.port;
  }

  get connections(): number {
    return this.#sockets.connections;
  }

  get counters(): ListenerCounters {
    const { counters } = this.#sockets;
    const handshakeFailed = counters.handshakeFailed + this.#handshakeFailed;
    return { ...counters, accepted: this.#accepted, handshakeFailed };
  }

  async renewTls(files: TlsFiles): Promise<void> {
    await this.#sockets.renewTls?.(files);
  }

  isRevoked(certificate: ClientCertificate): boolean {
    return this.#sockets.isRevoked?.(certificate) === true;
  }

  suspend(): void {
    this.#sockets.suspend();
  }

  close(): Promise<void> {
    return this.#sockets.close();
  }

  destroy(): Promise<void> {
    return this.#sockets.destroy();
  }

  /** Counts and logs a failed handshake. */
  report({ remoteAddress, remotePort }: ClientSocket, reason: string): void {
    this.#handshakeFailed++;
    this.options.onRejected?.(remoteAddress, remotePort, reason);
  }

  #request(request: IncomingMessage, response: ServerResponse): void {
    const visit = request.socket as Duplex as Visit;
    if (visit.isAnswered) return;
    visit.release();
    const refusal = this.#pathRefusal(request) ?? REFUSALS.plain;
    // A request without a key is a health check or a visitor, and not a failed upgrade.
    if (request.headers['sec-websocket-key']) this.report(visit.socket, upgradeFailure(refusal));
    const { status, text } = refusal;
    const headers = { 'content-type': 'text/plain', connection: 'close' };
    response.writeHead(
      Number.parseInt(status, 10),
      status === REFUSALS.plain.status ? { ...headers, upgrade: 'websocket' } : headers,
    );
    response.end(text);
  }

  #pathRefusal({ url = '' }: IncomingMessage): HttpRefusal | undefined {
    const [path = ''] = url.split('?', 1);
    return this.#paths?.has(path) === false ? wrongPath(this.options.path, path) : undefined;
  }

  #upgrade(request: IncomingMessage, visit: Visit, head: Buffer): void {
    if (visit.isAnswered) return;
    const { headers } = request;
    const header: HeaderOf = name => String(headers[name] ?? '');
    const response = this.#pathRefusal(request) ?? handshakeResponse(this.options, header);
    if (typeof response !== 'string') return visit.refuse(response);
    // `ws` gets only the chosen protocol, because it refuses a list with duplicates and echoes the first entry.
    headers['sec-websocket-protocol'] = response;
    this.#upgrades.handleUpgrade(request, visit, head.subarray(0, 0), () => {
      visit.release();
      this.#accepted++;
      const client = {
        address: forwardedAddress(this.options, () => visit.socket.remoteAddress, header),
        recordBytes: recordBytesFor(this.options.recordBytes, header),
        needsSinglePackets: this.options.onePacketPerMessage || needsSinglePackets(header),
        failsAtPing: failsAtPing(header),
      };
      visit.framed.start(client, this.#accept, Buffer.concat([head, visit.unparsed]));
    });
  }
}

/** Listens by `node:http` and `ws`. Throws SHOAL_LISTEN_IN_USE, SHOAL_LISTEN_FAILED or SHOAL_TLS_CERTIFICATE. */
export async function listenWsNode(
  options: WsListenOptions,
  accept: Accept,
  implementation: TcpImplementation,
): Promise<Listener> {
  const listener = new NodeListener(options, accept);
  await listener.listen(implementation);
  return listener;
}

/** No WebSocket handshake has a body. For an upgrade with one, Node.js would pass on a wrapper instead of the socket. */
function hasNoBody({ headers }: IncomingMessage): boolean {
  return headers['transfer-encoding'] === undefined && Number(headers['content-length'] ?? 0) === 0;
}
