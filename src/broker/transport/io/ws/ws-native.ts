/** WebSockets on uWebSockets.js; `ws.ts` says what is special about it. */

import { containErrors } from '../../../../common/base/connection-error.js';
import { ShoalError } from '../../../../common/base/errors.js';
import { hasFreeDescriptors } from '../../../../common/base/io/descriptors.js';
import { plainAddress } from '../../../../common/base/ip.js';
import { listenError } from '../../../../common/base/listen-error.js';
import { HIDDEN_INPUT, type InputHolder, type ReadBytes, TOO_MUCH_HIDDEN } from '../../hidden-input.js';
import {
  type Accept,
  type Gatherer,
  type Listener,
  type ListenerCounters,
  SLOT,
  type Slot,
  type SocketQueues,
  type SocketTable,
} from '../../transport.js';
import { freePort, isPortInUse, listenFailure, newCounters, resolveHost } from '../listening.js';
import { ipv6Text } from '../proxy-protocol.js';
import { checkTlsFiles, type TlsFiles } from '../tls/tls-files.js';
import { TlsSlices } from '../tls/tls-slices.js';
import {
  type HttpRequest,
  type HttpResponse,
  type ListenSocket,
  loadUws,
  type SocketContext,
  type TemplatedApp,
  type WebSocket,
} from './uws.js';
import type { WsListenOptions } from './ws.js';
import { GATHERED_MESSAGE_BYTES_MAX, type Gathered, Gathering } from './ws-gathering.js';
import {
  failsAtPing,
  forwardedAddress,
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
import { Receipts } from './ws-receipts.js';
import type { PacketBatch } from './ws-single-packets.js';
import { type WsClient, WsSocket, type WsSocketOwner } from './ws-socket.js';

const uWS = loadUws();

const SEND_DONE = 1;
/** The code that uWS reports if no close frame arrived. If uWS itself closed the socket, its message says why. */
const CLOSED_WITHOUT_FRAME = 1006;
const TOO_BIG = 'Received too big message';

/** uWS closes a socket without a request after 8 to 12 seconds. */
const REQUEST_TIMEOUT_MS_MIN = 7500;
const TIMED_OUT = { text: 'It has timed out.' };
const CLOSED_EARLY =
  'a connection closed before its WebSocket handshake: unless it is a health check, its TLS has failed or its request is not HTTP/1.1 (nginx needs "proxy_http_version 1.1"); "library: ws" accepts more requests, and names the cause';
const CLOSED_EARLY_LOG_MS = 3_600_000;

/** A socket may hold this share of the free memory. The rest is for the copy that its handler makes if the client closes. */
const HELD_SHARE_OF_FREE = 1 / 2;
const MEASURE_BYTES = 1024 * 1024;

const REOPEN_MS = 250;
/** Closing the port frees a descriptor in each thread, which must not be the reason to open it again. */
const DESCRIPTORS_TO_REOPEN = 16;

/** uWS copies this onto its own object of the socket, which is what `getUserData` returns. */
interface UserData {
  readonly socket: NativeWsSocket;
}

/** The other end of a TCP connection. It is read before the upgrade, in which uWS forgets it. */
interface Peer {
  readonly address: string;
  readonly port: number;
}

/**
 * Without TLS, uWS copies only what the kernel does not take of a slice, but keeps that buffer until the socket closes.
 * When this many sockets have such a buffer, the others get narrow slices.
 */
const BUFFERING_MAX = 64;
const WIDE_SLICE_BYTES = 256 * 1024;
const NARROW_SLICE_BYTES = 16_000;
/**
 * With its frame's header, a small slice fits into 1,024 bytes. A device with 2 kB requests that fragment length, but cannot
 * negotiate it with uWS (RFC 6066, 4).
 */
const SMALL_SLICE_BYTES = 1020;
/** uWS answers each ping, and would buffer without a limit for a client that reads no pong. */
const BLOCKED_PINGS_MAX = 2048;
const buffering = new Set<WsSocket>();

class NativeWsSocket extends WsSocket implements Gathered, InputHolder {
  declare protected readonly owner: NativeListener;
  /** uWS keeps the buffer of this message for the next one. */
  #largestMessageBytes = 0;
  /** The input that the reported messages, pings and pongs account for. */
  #reportedBytes = 0;
  /** Must not be touched after uWS's close handler has run. */
  #ws: WebSocket<UserData> | undefined = undefined;
  #probedSecond: number | undefined = undefined;
  /** True if there was output since the last call of `probe`. It serves as a probe itself. */
  #hasWritten = false;
  /** They are the only measure of the kernel's buffer, because uWS hides its descriptors. */
  #receipts: Receipts | undefined = undefined;
  /** The client's pings since the kernel last took all output. */
  #blockedPings = 0;
  readonly #peer: Peer;

  constructor(owner: NativeListener, client: WsClient, peer: Peer) {
    super(owner, client);
    this.#peer = peer;
  }

  open(ws: WebSocket<UserData>, accept: Accept): void {
    this.#ws = ws;
    HIDDEN_INPUT.add(this);
    this.start(accept);
  }

  get hiddenBytesMax(): number {
    return this.owner.options.messageBytesMax;
  }

  /** Without the kernel's count, the socket may hold the most. */
  hiddenBytes(readBytes: ReadBytes): number {
    const read = readBytes(this.owner.port, this.#peer.address, this.#peer.port) ?? Number.POSITIVE_INFINITY;
    return Math.max(this.#largestMessageBytes, Math.min(read - this.#reportedBytes, this.hiddenBytesMax));
  }

  /** Counts a masked frame. A TLS record adds up to 29 bytes, and may be as short as 1 kB. */
  #countFrame(length: number): void {
    const bytes = length + (length < 126 ? 6 : length < 65_536 ? 8 : 14);
    this.#reportedBytes += this.owner.transport === 'ws' ? bytes : bytes + 29 * (1 + (bytes >> 10));
  }

  closeForMemory(): void {
    this.cause ??= { kind: 'limit', reason: TOO_MUCH_HIDDEN };
    this.destroy();
  }

  get sliceBytes(): number {
    if (this.slices !== undefined) return this.slices.bytes;
    return buffering.size < BUFFERING_MAX || buffering.has(this) ? WIDE_SLICE_BYTES : NARROW_SLICE_BYTES;
  }

  /**
   * uWS has no TCP keep-alive, but the kernel gives up output that nobody acknowledges. An idle connection therefore gets
   * an empty message, which needs no answer.
   */
  probe(seconds: number): void {
    const second = Math.floor(performance.now() / 1000);
    if (this.#hasWritten) this.#hasWritten = false;
    else if (second - (this.#probedSecond ?? -seconds) >= seconds) {
      this.#probedSecond = second;
      this.ping(true);
    }
  }

  queuesIn(sockets: SocketTable): SocketQueues | undefined {
    return this.acceptsInput ? sockets.find(this.owner.port, this.#peer.address, this.#peer.port) : undefined;
  }

  pinged(length: number): void {
    this.#countFrame(length);
    if (!this.acceptsInput || this.bufferedBytes() === 0 || ++this.#blockedPings <= BLOCKED_PINGS_MAX) return;
    this.cause ??= { kind: 'limit', reason: 'sent too many pings without reading' };
    this.destroy();
  }

  ponged(data: Buffer): void {
    this.#countFrame(data.length);
    this.#receipts?.onPong(data);
  }

  override write(bytes: Buffer): number {
    this.#hasWritten = true;
    const pendingBytes = super.write(bytes);
    this.#receipts?.onWritten(bytes.length);
    return pendingBytes;
  }

  followDelivery(): void {
    if (this.failsAtPing) return;
    this.#receipts ??= new Receipts(this.handler, data => this.acceptsInput && this.#ws!.ping(data));
  }

  undeliveredBytes(): number {
    if (!this.acceptsInput || this.#receipts === undefined) return 0;
    return Math.max(0, this.#receipts.measure() - this.bufferedBytes());
  }

  protected bufferedBytes(): number {
    return this.#ws!.getBufferedAmount();
  }

  protected sendMessage(bytes: Buffer): number {
    const pending = this.#ws!.send(bytes, true, false) === SEND_DONE ? 0 : this.#ws!.getBufferedAmount();
    if (pending > 0 && this.slices === undefined && bytes.length > NARROW_SLICE_BYTES) buffering.add(this);
    return pending;
  }

  protected sendBatch({ messages }: PacketBatch): void {
    const ws = this.#ws!;
    ws.cork(() => {
      for (const message of messages) ws.send(message, true, false);
    });
    const pending = ws.getBufferedAmount();
    if (pending > NARROW_SLICE_BYTES && this.slices === undefined) buffering.add(this);
  }

  protected sendPing(): void {
    this.#ws!.ping();
  }

  protected endFrame(code: number, reason: string): void {
    this.#ws!.end(code, reason);
  }

  protected abort(): void {
    this.#ws!.close();
  }

  protected readAddress(): string {
    return this.#peer.address;
  }

  announce(gatherer: Gatherer): void {
    this.handler.onGathering(gatherer);
  }

  received(message: ArrayBuffer, isBinary: boolean): void {
    const length = message.byteLength;
    this.#countFrame(length);
    if (length > this.#largestMessageBytes) this.#largestMessageBytes = length;
    if (!this.acceptsInput || (isBinary && length === 0)) return;
    const { gathering } = this.owner;
    if (isBinary && length <= GATHERED_MESSAGE_BYTES_MAX) return gathering.add(this, new Uint8Array(message));
    gathering.end();
    if (!isBinary) return this.refuseText();
    // The message is uWS's own memory, for as long as this call lasts.
    const own = Buffer.allocUnsafeSlow(length);
    own.set(new Uint8Array(message));
    this.deliver(own, 0, length);
  }

  /** If a large send blocks within uWS's drain handler, uWS stops polling the socket, and no further drain follows. */
  hasDrained(): void {
    if (this.pendingBytes > 0) return;
    this.#blockedPings = 0;
    setImmediate(() => this.drained());
  }

  hasClosed(code: number, message: string): void {
    this.#ws = undefined;
    if (code === CLOSED_WITHOUT_FRAME && message === TOO_BIG) this.reportOversize();
    buffering.delete(this);
    HIDDEN_INPUT.delete(this);
    if (code === CLOSED_WITHOUT_FRAME && this.takesCause) this.cause ??= causeOf(message);
    this.closed(this.owner.gathering.takeLast(this));
  }
}

/** A uWS app, which has a fixed TLS certificate, and its listening socket. */
class NativeApp {
  readonly routes: TemplatedApp;
  /** The number of open sockets, upgraded or not. */
  sockets = 0;
  #listening: ListenSocket | undefined = undefined;

  constructor(tls: TlsFiles | undefined) {
    if (tls === undefined) this.routes = uWS.App();
    else {
      this.routes = uWS.SSLApp({
        key_file_name: tls.keyFile!,
        cert_file_name: tls.certificateFile!,
        ...(tls.passphrase === undefined ? {} : { passphrase: tls.passphrase }),
      });
    }
  }

  listen(address: string, port: number): boolean {
    if (this.#listening !== undefined) return true;
    this.routes.listen(address, port, socket => {
      if (socket !== false) this.#listening = socket;
    });
    return this.#listening !== undefined;
  }

  stopListening(): void {
    if (this.#listening !== undefined) uWS.us_listen_socket_close(this.#listening);
    this.#listening = undefined;
  }

  /** Closes the app and all of its sockets. */
  close(): void {
    this.#listening = undefined;
    this.routes.close();
  }
}

class NativeListener implements Listener, WsSocketOwner {
  readonly transport: 'ws' | 'wss';
  readonly host: string;
  readonly counters: ListenerCounters = newCounters();
  readonly endTimeoutMs: number;
  readonly gathering = new Gathering();
  connections = 0;
  heldBytes = 0;
  readonly closeHeld = new Set<WsSocket>();
  destroying = false;
  readonly options: WsListenOptions;
  readonly #accept: Accept;
  /** The app that accepts new connections. */
  #app: NativeApp;
  /** The apps with an older certificate, which are kept while they have open sockets. */
  readonly #retired = new Set<NativeApp>();
  /**
   * Count the sockets that are not upgraded yet, by kind of slot. `#shed` counts those being closed because they got
   * none.
   */
  #admittedSockets = 0;
  #refusedSockets = 0;
  #shed = 0;
  #closedEarlyLoggedMs = Number.NEGATIVE_INFINITY;
  #address = '';
  #port = 0;
  /** The input that one socket may hold, and the input that was held since that was measured. */
  #affordableBytes = 0;
  #unmeasuredBytes = 0;
  #reopenTimer: NodeJS.Timeout | undefined = undefined;
  #isClosed = false;
  #destroyed: Promise<void> | undefined = undefined;
  #whenEmpty: (() => void) | undefined = undefined;
  readonly #onThreadExit = (): void => this.#closeApp();

  constructor(options: WsListenOptions, accept: Accept) {
    this.options = options;
    this.#accept = accept;
    this.transport = options.tls === undefined ? 'ws' : 'wss';
    this.host = options.host;
    this.endTimeoutMs = options.endTimeoutMs;
    this.#app = this.#newApp(options.tls);
  }

  get port(): number {
    return this.#port;
  }

  async listen(): Promise<void> {
    const { host, port, exclusive } = this.options;
    const address = await resolveHost(this.transport, host, port);
    if (exclusive && port !== 0 && (await isPortInUse(address, port))) {
      throw listenError(this.transport, host, port, 'EADDRINUSE');
    }
    // Asked for port 0, uWS leaves out SO_REUSEADDR and SO_REUSEPORT, so nobody could join the port or reopen it.
    const chosen = port === 0 ? await freePort(this.transport, host, address) : port;
    if (!this.#app.listen(address, chosen)) {
      this.#app.close();
      throw listenError(this.transport, host, port, await listenFailure(address, port));
    }
    this.#address = address;
    this.#port = chosen;
    process.once('exit', this.#onThreadExit);
  }

  /** Starts a second app on the same port, because uWS cannot change an app's certificate. */
  async renewTls(files: TlsFiles): Promise<void> {
    await checkTlsFiles(files);
    if (this.#isClosed) return;
    const next = this.#newApp(files);
    if (!next.listen(this.#address, this.#port)) {
      next.close();
      throw new ShoalError('SHOAL_TLS_CERTIFICATE', `${this.transport}: a second listener cannot be opened`);
    }
    const last = this.#app;
    this.#app = next;
    this.#retired.add(last);
    last.stopListening();
    this.#closeEmpty(last);
  }

  /** Closes a retired app once its last socket has closed. */
  #closeEmpty(app: NativeApp): void {
    if (app.sockets === 0 && this.#retired.delete(app)) setImmediate(() => app.close());
  }

  mayHold(socketBytes: number, bytes: number): boolean {
    return (
      socketBytes + bytes <= this.options.heldBytesMax &&
      this.heldBytes + bytes <= this.options.heldTotalBytesMax
    );
  }

  hasMemoryFor(socketBytes: number, bytes: number): boolean {
    this.#unmeasuredBytes += bytes;
    if (this.#unmeasuredBytes >= MEASURE_BYTES || socketBytes + bytes > this.#affordableBytes) {
      this.#unmeasuredBytes = 0;
      this.#affordableBytes = (this.options.measureFreeBytes?.() ?? 0) * HELD_SHARE_OF_FREE;
    }
    return socketBytes + bytes <= this.#affordableBytes;
  }

  /** uWS cannot stop watching its port, so the port is closed. */
  suspend(): void {
    if (this.#isClosed) return;
    this.#app.stopListening();
    this.#reopenTimer ??= setInterval(() => this.#reopen(), REOPEN_MS).unref();
  }

  #reopen(): void {
    if (!hasFreeDescriptors(DESCRIPTORS_TO_REOPEN) || !this.#app.listen(this.#address, this.#port)) return;
    clearInterval(this.#reopenTimer);
    this.#reopenTimer = undefined;
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    clearInterval(this.#reopenTimer);
    this.#app.stopListening();
  }

  destroy(): Promise<void> {
    this.#destroyed ??= this.#destroyAll();
    return this.#destroyed;
  }

  forget(socket: WsSocket): void {
    this.connections--;
    this.options.slots.release(socket.slot);
  }

  settle(): void {
    if (this.connections === 0) this.#whenEmpty?.();
  }

  async #destroyAll(): Promise<void> {
    await this.close();
    process.off('exit', this.#onThreadExit);
    this.#closeApp();
    if (this.connections > 0) {
      await new Promise<void>(resolve => {
        this.#whenEmpty = resolve;
      });
    }
    // uWS frees closed sockets at the end of a loop iteration; a thread must not end before.
    await new Promise(resolve => setImmediate(() => setImmediate(resolve)));
  }

  #closeApp(): void {
    this.destroying = true;
    for (const socket of this.closeHeld) socket.destroy();
    for (const app of [...this.#retired, this.#app]) app.close();
  }

  /** Handles uWS's notice of a newly accepted socket (`change` is 1), or of one that closed without an upgrade (-1). */
  #onSocket(app: NativeApp, response: HttpResponse, change: number): void {
    app.sockets += change;
    if (change < 0 && this.#shed > 0) this.#shed--;
    else if (change < 0) this.options.slots.release(this.#takeSocketSlot(true));
    else {
      const slot = this.destroying ? SLOT.NONE : this.options.slots.take();
      if (slot === SLOT.ADMITTED) this.#admittedSockets++;
      else if (slot === SLOT.REFUSAL) this.#refusedSockets++;
      else {
        this.counters.refusedAtLimit++;
        this.#shed++;
        response.close();
      }
      if (slot !== SLOT.NONE) this.#watchHandshake(response);
    }
    if (change < 0) this.#closeEmpty(app);
  }

  /**
   * Reports a socket that closes before any handler has answered it. uWS does not tell whether it has refused the request
   * itself, so an early close may be a health check. That is not counted, and is logged only once an hour.
   */
  #watchHandshake(response: HttpResponse): void {
    const address = addressOf(response);
    const openedMs = performance.now();
    response.onAborted(() => {
      if (this.destroying) return;
      const nowMs = performance.now();
      if (nowMs - openedMs >= REQUEST_TIMEOUT_MS_MIN) this.#report(address, TIMED_OUT);
      else if (nowMs - this.#closedEarlyLoggedMs >= CLOSED_EARLY_LOG_MS) {
        this.#closedEarlyLoggedMs = nowMs;
        this.options.onRejected?.(address, undefined, CLOSED_EARLY);
      }
    });
  }

  /** Takes a slot out of the pool for a socket that is upgraded or closes. */
  #takeSocketSlot(closes: boolean): Slot {
    const isAdmitted = this.#admittedSockets > 0 && !(closes && this.#refusedSockets > 0);
    if (isAdmitted) this.#admittedSockets--;
    else this.#refusedSockets--;
    return isAdmitted ? SLOT.ADMITTED : SLOT.REFUSAL;
  }

  #newApp(tls: TlsFiles | undefined): NativeApp {
    const options = this.options;
    const app = new NativeApp(tls);
    const { routes } = app;
    routes.filter((response, change) => this.#onSocket(app, response, change));
    const paths = servedPaths(options.path);
    for (const path of paths ?? ['/*']) {
      routes.ws<UserData>(path, {
        compression: uWS.DISABLED,
        maxPayloadLength: options.messageBytesMax,
        // With 0, uWS never drops output. `Connection` enforces the limit instead.
        maxBackpressure: 0,
        // MQTT's keep-alive decides about silence. uWS still limits the wait for the end of a closed socket.
        idleTimeout: 0,
        sendPingsAutomatically: false,
        upgrade: (response, request, context) => this.#upgrade(response, request, context),
        open: ws => ws.getUserData().socket.open(ws, this.#accept),
        message: (ws, message, isBinary) => ws.getUserData().socket.received(message, isBinary),
        ping: (ws, message) => ws.getUserData().socket.pinged(message.byteLength),
        pong: (ws, message) => ws.getUserData().socket.ponged(Buffer.from(message)),
        drain: ws => ws.getUserData().socket.hasDrained(),
        close: (ws, code, message) => {
          app.sockets--;
          ws.getUserData().socket.hasClosed(code, Buffer.from(message).toString());
          this.#closeEmpty(app);
        },
      });
    }
    routes.any('/*', (response, request) => {
      const path = request.getUrl();
      const refusal = paths?.has(path) === false ? wrongPath(options.path, path) : REFUSALS.plain;
      // A request without a key is a health check or a visitor, and not a failed upgrade.
      if (request.getHeader('sec-websocket-key') !== '') this.#report(addressOf(response), refusal);
      refuse(response, refusal);
    });
    return app;
  }

  #report(address: string, refusal: Omit<HttpRefusal, 'status'>): void {
    this.counters.handshakeFailed++;
    this.options.onRejected?.(address, undefined, upgradeFailure(refusal));
  }

  #slicesFor(header: HeaderOf): TlsSlices | undefined {
    if (this.transport === 'ws') return undefined;
    const recordBytes = recordBytesFor(this.options.recordBytes, header);
    return new TlsSlices(undefined, recordBytes, SMALL_SLICE_BYTES);
  }

  #upgrade(response: HttpResponse, request: HttpRequest, context: SocketContext): void {
    const header = headersOf(request);
    const peerAddress = addressOf(response);
    const fail = (refusal: HttpRefusal): void => {
      this.#report(peerAddress, refusal);
      refuse(response, refusal);
    };
    containErrors(
      () => {
        const result = handshakeResponse(this.options, header);
        if (typeof result !== 'string') return fail(result);
        const peer = { address: peerAddress, port: response.getRemotePort() };
        const address = forwardedAddress(this.options, () => peerAddress, header);
        const client = {
          address: address ?? peerAddress,
          port: address === undefined ? peer.port : 0,
          slices: this.#slicesFor(header),
          needsSinglePackets: needsSinglePackets(header),
          failsAtPing: failsAtPing(header),
        };
        this.counters.accepted++;
        this.connections++;
        const socket = new NativeWsSocket(this, { ...client, slot: this.#takeSocketSlot(false) }, peer);
        response.upgrade({ socket }, request.getHeader('sec-websocket-key'), result, '', context);
      },
      reason => {
        this.counters.handshakeFailed++;
        this.options.onRejected?.(peerAddress, undefined, reason);
        refuse(response, { status: '500 Internal Server Error', text: 'The handshake has failed.' });
      },
    );
  }
}

function addressOf(response: HttpResponse): string {
  const bytes = new Uint8Array(response.getRemoteAddress());
  if (bytes.length === 4) return bytes.join('.');
  return bytes.length === 16 ? plainAddress(ipv6Text(bytes, 0)) : '';
}

/** Reads all headers, because `getHeader` returns only the first line of a name. */
function headersOf(request: HttpRequest): HeaderOf {
  const headers = new Map<string, string>();
  request.forEach((name, value) => {
    headers.set(name, headers.has(name) ? `${headers.get(name)},${value}` : value);
  });
  return name => headers.get(name) ?? '';
}

function refuse(response: HttpResponse, refusal: HttpRefusal): void {
  response.writeStatus(refusal.status).writeHeader('content-type', 'text/plain');
  if (refusal === REFUSALS.plain) response.writeHeader('upgrade', 'websocket');
  response.end(refusal.text, true);
}

/** Converts uWS's close message into a cause. Its other messages, and an empty one, stand for a lost connection. */
function causeOf(message: string) {
  if (!/invalid|too big/.test(message)) return { kind: 'error', code: 'WS_CLOSED_ABNORMALLY' } as const;
  return { kind: 'protocol', reason: message } as const;
}

/** Listens by uWebSockets.js. Throws SHOAL_LISTEN_IN_USE, SHOAL_LISTEN_FAILED or SHOAL_TLS_CERTIFICATE. */
export async function listenWsNative(options: WsListenOptions, accept: Accept): Promise<Listener> {
  if (options.tls !== undefined) await checkTlsFiles(options.tls);
  const listener = new NativeListener(options, accept);
  await listener.listen();
  return listener;
}
