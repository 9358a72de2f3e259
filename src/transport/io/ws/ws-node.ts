/**
 * WebSockets on the package `ws`, over the listener that TCP and TLS use as well. `ws` makes the handshake and sends the
 * frames. It reads none, because it would collect each message before the broker could apply any limit to it.
 */

import {
  createServer,
  type IncomingHttpHeaders,
  type IncomingMessage,
  type Server,
  type ServerResponse,
} from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { TLSSocket } from 'node:tls';
import { type WebSocket, WebSocketServer } from 'ws';
import { CONNECTION_ERROR, containErrors, reasonForError } from '../../../base/connection-error.js';
import { plainAddress } from '../../../base/ip.js';
import type { Newcomer } from '../../connect-budget.js';
import { SLAB_BYTES } from '../../receive-memory.js';
import {
  type Accept,
  type ClientCertificate,
  type CloseCause,
  type Listener,
  type ListenerCounters,
  SLOT,
  type SocketQueues,
  type SocketTable,
} from '../../transport.js';
import { NetListener, type Origin, type TakeSocket } from '../net-listener.js';
import { probeSocket, queuesOfSocket, resetSocket } from '../net-socket.js';
import type { TlsFiles } from '../tls/tls-files.js';
import { TlsGate } from '../tls/tls-gate.js';
import { TlsSlices } from '../tls/tls-slices.js';
import type { WsListenOptions } from './ws.js';
import { CLOSE, type ControlSink, FrameReader, type FramesEnd } from './ws-frames.js';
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
import type { PacketBatch } from './ws-single-packets.js';
import { type WsClient, WsSocket, type WsSocketOwner } from './ws-socket.js';

const MESSAGE_OPTIONS = { binary: true, compress: false } as const;
const FRAGMENT_OPTIONS = { ...MESSAGE_OPTIONS, fin: false } as const;

const CLIENT_SOCKET = Symbol('socket');
const PENDING_UPGRADE = Symbol('visit');
type UpgradeSocket = Socket & { [CLIENT_SOCKET]?: NodeWsSocket; [PENDING_UPGRADE]?: PendingUpgrade };

/** The state of a connection between its acceptance and its upgrade. */
interface PendingUpgrade extends Newcomer {
  readonly origin: Origin;
  /** The handshake time-out, which is cleared at the upgrade. */
  readonly timer: NodeJS.Timeout;
}

/** A client that leaves this many pongs unread gets no further ones. */
const UNWRITTEN_PONGS_MAX = 256;

class NodeWsSocket extends WsSocket implements ControlSink {
  readonly #ws: WebSocket;
  readonly #frames: FrameReader;
  readonly #socket: UpgradeSocket;
  readonly #raw: Socket;
  readonly #certificate: ClientCertificate | undefined;
  #unwrittenPongs = 0;
  /** The last value of `arrivedBytes`, and the bytes of the socket that it leaves out. */
  #reportedBytes = 0;
  #ignoredBytes = 0;
  readonly #onWritten = (): void => {
    if (!this.#socket.destroyed && this.#socket.errored === null) this.drained();
  };

  constructor(owner: WsSocketOwner, ws: WebSocket, socket: UpgradeSocket, origin: Origin, client: WsClient) {
    super(owner, client);
    this.#ws = ws;
    this.#socket = socket;
    this.#raw = origin.raw;
    this.#certificate = origin.certificate;
    this.#frames = new FrameReader(owner.options.messageBytesMax);
    this.#socket[CLIENT_SOCKET] = this;
  }

  override get certificate(): ClientCertificate | undefined {
    return this.#certificate;
  }

  /** `ws` itself does not copy output. */
  get sliceBytes(): number | undefined {
    return this.#socket.destroyed ? undefined : this.slices?.bytes;
  }

  get arrivedBytes(): number {
    this.#reportedBytes = this.#raw.bytesRead - this.#ignoredBytes;
    return this.#reportedBytes;
  }

  /** Keeps a ping or pong out of `arrivedBytes`, because a proxy or library may send it for a client that is dead. */
  #ignoreControlFrame(): void {
    this.#ignoredBytes = this.#raw.bytesRead - this.#reportedBytes;
  }

  probe(seconds: number): void {
    probeSocket(this.#raw, seconds);
  }

  reset(): void {
    if (this.acceptsInput && this.#socket.writable) resetSocket(this.#raw);
    this.destroy();
  }

  queuesIn(sockets: SocketTable): SocketQueues | undefined {
    return queuesOfSocket(this.#raw, sockets);
  }

  protected bufferedBytes(): number {
    return this.#socket.destroyed ? 0 : this.#socket.writableLength;
  }

  protected sendMessage(bytes: Buffer): number {
    this.#ws.send(bytes, MESSAGE_OPTIONS, this.#onWritten);
    return this.#socket.writableLength;
  }

  /**
   * With `onePacketPerMessage`, a packet that takes several writes becomes several frames of one message. Other clients
   * get several messages, because some small libraries cannot join frames.
   */
  protected sendBatch({ messages, endsPacket }: PacketBatch): void {
    const isFragment = !endsPacket && this.owner.options.onePacketPerMessage;
    this.#socket.cork();
    for (let at = 0; at < messages.length - 1; at++) this.#ws.send(messages[at]!, MESSAGE_OPTIONS);
    this.#ws.send(messages.at(-1)!, isFragment ? FRAGMENT_OPTIONS : MESSAGE_OPTIONS, this.#onWritten);
    this.#socket.uncork();
  }

  protected sendPing(): void {
    this.#ws.ping(undefined, false, this.#onWritten);
  }

  protected endFrame(code: number, reason: string): void {
    // The close needs a time limit, because the client may never answer the close frame.
    this.limitEnd();
    this.#ws.close(code, reason);
  }

  protected abort(): void {
    this.#ws.terminate();
  }

  protected readAddress(): string {
    return plainAddress(this.#socket.remoteAddress ?? '');
  }

  protected read(wanted: boolean): void {
    if (wanted) this.#socket.resume();
    else this.#socket.pause();
  }

  /** Takes the socket's next bytes, which it changes. `mayEndTurn` is that of `SocketHandler.onData`. */
  received(chunk: Buffer, mayEndTurn: boolean): void {
    const frames = this.#frames;
    if (frames.end !== undefined) return;
    let length = 0;
    try {
      length = frames.read(chunk, this);
    } catch (error) {
      const reason = reasonForError(error);
      this.owner.options.onRejected?.(this.remoteAddress, this.remotePort, reason);
      frames.end = { code: CLOSE.INTERNAL_ERROR, fault: CONNECTION_ERROR };
    }
    for (let at = 0; at < length && this.acceptsInput; at += SLAB_BYTES) {
      const { memory } = this;
      const count = Math.min(length - at, SLAB_BYTES);
      const start = memory.takePart(chunk, at, at + count);
      this.deliver(memory.bytes, start, start + count, mayEndTurn);
    }
    if (frames.end !== undefined) this.#answerEnd(frames.end);
  }

  /** Sends a close frame, unless this side has done so, and closes without waiting for further frames. */
  #answerEnd({ code, fault }: FramesEnd): void {
    if (fault !== undefined) {
      if (code === CLOSE.TOO_BIG && this.acceptsInput) this.reportOversize();
      this.failed({ kind: 'protocol', reason: fault });
      this.limitEnd();
    }
    this.#ws.close(code, fault);
    // Only a flowing socket sees the client's FIN.
    this.#socket.end().resume();
  }

  onPong(): void {
    this.#ignoreControlFrame();
  }

  /** Answers a ping. The pong may be the socket's last write, so its end must report the drain too. */
  onPing(data: Buffer): void {
    this.#ignoreControlFrame();
    if (this.#unwrittenPongs === UNWRITTEN_PONGS_MAX) return;
    this.#unwrittenPongs++;
    this.#ws.pong(data, false, () => {
      this.#unwrittenPongs--;
      this.#onWritten();
    });
  }

  failed(cause: CloseCause): void {
    if (this.takesCause) this.cause ??= cause;
  }

  hasClosed(): void {
    // A closed stream emits no data, but still returns it.
    for (let chunk = this.#socket.read(); chunk !== null; chunk = this.#socket.read())
      this.received(chunk, false);
    if (this.#frames.end === undefined) this.failed({ kind: 'error', code: 'WS_CLOSED_ABNORMALLY' });
    this.closed();
  }
}

class NodeListener implements Listener, WsSocketOwner {
  readonly transport: 'ws' | 'wss';
  readonly endTimeoutMs: number;
  heldBytes = 0;
  readonly closeHeld = new Set<WsSocket>();
  destroying = false;
  readonly options: WsListenOptions;
  readonly #accept: Accept;
  readonly #gate: TlsGate | undefined;
  readonly #net: NetListener;
  readonly #http: Server;
  readonly #paths: ReadonlySet<string> | undefined;
  readonly #upgrades: WebSocketServer;
  #sockets = 0;
  #destroyed: Promise<void> | undefined = undefined;
  #whenEmpty: (() => void) | undefined = undefined;

  constructor(options: WsListenOptions, accept: Accept, gate: TlsGate | undefined) {
    this.transport = options.tls === undefined ? 'ws' : 'wss';
    this.endTimeoutMs = options.endTimeoutMs;
    this.options = options;
    this.#accept = accept;
    this.#gate = gate;
    this.#paths = servedPaths(options.path);
    this.#upgrades = new WebSocketServer({
      noServer: true,
      autoPong: false,
      clientTracking: false,
      perMessageDeflate: false,
    });
    this.#upgrades.on('wsClientError', (error, socket) => {
      this.#refuse(socket, { status: '400 Bad Request', text: `${error.message}.` });
    });
    this.#http = createServer({ maxHeaderSize: HEADER_BYTES_MAX, shouldUpgradeCallback: hasNoBody });
    this.#http.on('request', (request, response) =>
      this.#containErrors(request, () => this.#request(request, response)),
    );
    this.#http.on('upgrade', (request, socket, head) =>
      this.#containErrors(request, () => this.#upgrade(request, socket as UpgradeSocket, head)),
    );
    this.#http.on('clientError', (error: NodeJS.ErrnoException, socket) => {
      // Only the parser's errors are refusals. Health checks often end with a reset.
      if (error.code?.startsWith('HPE_')) this.#refuse(socket, REFUSALS.noHttp);
      else socket.destroy();
    });
    const take = gate?.socketHandler(this.#beginHandshake) ?? this.#beginHandshake;
    this.#net = new NetListener(this.transport, options, take);
  }

  get host(): string {
    return this.#net.host;
  }

  get port(): number {
    return this.#net.port;
  }

  get connections(): number {
    return this.#net.connections;
  }

  get counters(): ListenerCounters {
    return this.#net.counters;
  }

  async renewTls(files: TlsFiles): Promise<void> {
    await this.#gate?.renew(files);
  }

  isRevoked(certificate: ClientCertificate): boolean {
    return this.#gate?.isRevoked(certificate) === true;
  }

  listen(): Promise<void> {
    return this.#net.listen();
  }

  close(): Promise<void> {
    return this.#net.close();
  }

  destroy(): Promise<void> {
    this.#destroyed ??= this.#destroyAll();
    return this.#destroyed;
  }

  mayHold(socketBytes: number, bytes: number): boolean {
    return (
      socketBytes + bytes <= this.options.heldBytesMax &&
      this.heldBytes + bytes <= this.options.heldTotalBytesMax
    );
  }

  forget(): void {
    this.#sockets--;
  }

  settle(): void {
    if (this.#sockets === 0) this.#whenEmpty?.();
  }

  async #destroyAll(): Promise<void> {
    this.destroying = true;
    for (const socket of this.closeHeld) socket.destroy();
    await this.#net.destroy();
    if (this.#sockets === 0) return;
    await new Promise<void>(resolve => {
      this.#whenEmpty = resolve;
    });
  }

  /** Passes a new connection to the HTTP server, starts its handshake time-out, and counts its request in the budget. */
  readonly #beginHandshake: TakeSocket = (socket: UpgradeSocket, origin) => {
    const { budget, handshakeTimeoutMs } = this.options;
    const fail = (text: string): void => this.#net.reject(socket, upgradeFailure({ text }), origin);
    const timer = setTimeout(fail, handshakeTimeoutMs(), 'It has timed out.');
    const pending: PendingUpgrade = { origin, timer, evict: fail };
    socket[PENDING_UPGRADE] = pending;
    socket.on('close', () => this.#endHandshake(pending));
    this.#http.emit('connection', socket);
    // The HTTP server's listener comes first, so a whole request has been upgraded by now.
    socket.on('data', () => {
      if (socket[CLIENT_SOCKET] === undefined)
        budget?.hold(pending, Math.min(socket.bytesRead, HEADER_BYTES_MAX));
    });
    socket.resume();
  };

  #endHandshake(pending: PendingUpgrade): void {
    clearTimeout(pending.timer);
    this.options.budget?.release(pending);
  }

  #containErrors({ socket }: IncomingMessage, work: () => void): void {
    const origin = (socket as UpgradeSocket)[PENDING_UPGRADE]?.origin ?? { raw: socket, source: undefined };
    containErrors(work, reason => this.#net.reject(socket, reason, origin));
  }

  #request(request: IncomingMessage, response: ServerResponse): void {
    const refusal = this.#pathRefusal(request) ?? REFUSALS.plain;
    // A request without a key is a health check or a visitor, and not a failed upgrade.
    if (request.headers['sec-websocket-key']) this.#report(request.socket, refusal);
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

  #upgrade(request: IncomingMessage, socket: UpgradeSocket, head: Buffer): void {
    const { headers } = request;
    const response = this.#pathRefusal(request) ?? handshakeResponse(this.options, headersOf(headers));
    if (typeof response !== 'string') {
      this.#refuse(socket, response);
      return;
    }
    // `ws` gets only the chosen protocol, because it refuses a list with duplicates and echoes the first entry.
    headers['sec-websocket-protocol'] = response;
    this.#upgrades.handleUpgrade(request, socket, head, ws => this.#onUpgraded(ws, socket, headers));
  }

  #onUpgraded(ws: WebSocket, socket: UpgradeSocket, headers: IncomingHttpHeaders): void {
    const pending = socket[PENDING_UPGRADE]!;
    const { origin } = pending;
    this.#endHandshake(pending);
    const { onePacketPerMessage } = this.options;
    const header = headersOf(headers);
    const peerAddress = () => origin.source?.address ?? origin.raw.remoteAddress ?? '';
    const address = forwardedAddress(this.options, peerAddress, header);
    const recordBytes = recordBytesFor(this.options.recordBytes, header);
    const slices = socket instanceof TLSSocket ? new TlsSlices(socket, recordBytes) : undefined;
    const clientSocket = new NodeWsSocket(this, ws, socket, origin, {
      slot: origin.admitted ? SLOT.ADMITTED : SLOT.REFUSAL,
      address: address ?? origin.source?.address,
      port: address === undefined ? (origin.source?.port ?? origin.raw.remotePort ?? 0) : 0,
      slices,
      needsSinglePackets: onePacketPerMessage || needsSinglePackets(header),
      failsAtPing: failsAtPing(header),
    });
    this.counters.accepted++;
    this.#sockets++;
    // The socket's input must never reach `ws`, which also reads what a closed socket has left.
    socket.removeAllListeners('data').on('data', onData).prependListener('close', onClose);
    socket.on('error', onSocketError);
    ws.on('error', onSocketError.bind(socket));
    clientSocket.start(this.#accept);
  }

  #report(socket: Duplex, refusal: HttpRefusal): void {
    this.#net.report(upgradeFailure(refusal), (socket as UpgradeSocket)[PENDING_UPGRADE]!.origin);
  }

  #refuse(socket: Duplex, refusal: HttpRefusal): void {
    if (!socket.writable) {
      socket.destroy();
      return;
    }
    this.#report(socket, refusal);
    const { status, text } = refusal;
    const lines = [`HTTP/1.1 ${status}`, 'Content-Type: text/plain', `Content-Length: ${text.length}`];
    socket.end(`${lines.join('\r\n')}\r\nConnection: close\r\n\r\n${text}`);
  }
}

function onData(this: UpgradeSocket, chunk: Buffer): void {
  this[CLIENT_SOCKET]!.received(chunk, true);
}

function onClose(this: UpgradeSocket): void {
  this[CLIENT_SOCKET]!.hasClosed();
}

function onSocketError(this: UpgradeSocket, error: NodeJS.ErrnoException): void {
  this[CLIENT_SOCKET]!.failed({ kind: 'error', code: error.code ?? 'EUNKNOWN' });
}

/** Listens by `node:http` and `ws`. Throws SHOAL_LISTEN_IN_USE, SHOAL_LISTEN_FAILED or SHOAL_TLS_CERTIFICATE. */
export async function listenWsNode(options: WsListenOptions, accept: Accept): Promise<Listener> {
  const { tls } = options;
  const gate = tls === undefined ? undefined : await TlsGate.open({ ...options, tls });
  const listener = new NodeListener(options, accept, gate);
  await listener.listen();
  return listener;
}

/** No WebSocket handshake has a body. For an upgrade with one, Node.js would pass on a wrapper instead of the socket. */
function hasNoBody({ headers }: IncomingMessage): boolean {
  return headers['transfer-encoding'] === undefined && Number(headers['content-length'] ?? 0) === 0;
}

function headersOf(headers: IncomingHttpHeaders): HeaderOf {
  return name => String(headers[name] ?? '');
}
