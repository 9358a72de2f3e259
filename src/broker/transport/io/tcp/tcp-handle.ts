/** Plain TCP on Node's own handle, without `net.Socket`. `tcp.ts` gives the reason. */

import { getSystemErrorName } from 'node:util';
import { assert } from '../../../../common/base/assert.js';
import { NO_BYTES } from '../../../../common/base/bytes.js';
import { listenError } from '../../../../common/base/listen-error.js';
import {
  type Accept,
  type Listener,
  type ListenerCounters,
  SLOT,
  type Slot,
  type TransportName,
} from '../../transport.js';
import { AcceptPacer } from '../accept-pacer.js';
import { newCounters, resolveHost } from '../listening.js';
import { type ProxyHeaderParser, proxiedTls } from '../proxy-protocol.js';
import type { TcpListenOptions } from './tcp.js';
import { loadTcpBinding, type SocketName, type TcpHandle } from './tcp-binding.js';
import { HandleSocket } from './tcp-socket.js';

/** On Linux an accepted socket inherits its listener's options, which saves a system call per connection. */
const INHERITS = process.platform === 'linux';

function onConnection(this: TcpHandle, status: number, client: TcpHandle | undefined): void {
  (this.owner as HandleListener).connection(status, client);
}

export class HandleListener implements Listener {
  readonly host: string;
  readonly port: number;
  readonly counters: ListenerCounters = newCounters();
  readonly endTimeoutMs: number;
  readonly proxyProtocol: boolean;
  readonly servesHttp: boolean;
  connections = 0;
  readonly #handle: TcpHandle;
  readonly #options: TcpListenOptions;
  readonly #accept: Accept;
  readonly #pacer: AcceptPacer;
  #first: HandleSocket | undefined = undefined;
  #closed: Promise<void> | undefined = undefined;
  #whenEmpty: (() => void) | undefined = undefined;
  #destroyed: Promise<void> | undefined = undefined;

  constructor(handle: TcpHandle, port: number, options: TcpListenOptions, accept: Accept) {
    this.#handle = handle;
    this.#options = options;
    this.#accept = accept;
    this.#pacer = new AcceptPacer(handle, options);
    this.host = options.host;
    this.port = port;
    this.endTimeoutMs = options.endTimeoutMs;
    this.proxyProtocol = options.proxyProtocol;
    this.servesHttp = options.upgradesTo !== undefined;
    handle.owner = this;
    handle.onconnection = onConnection;
  }

  get transport(): TransportName {
    return 'tcp';
  }

  connection(status: number, client: TcpHandle | undefined): void {
    if (status !== 0 || client === undefined) {
      this.counters.acceptErrors++;
      return;
    }
    const slot = this.#closed === undefined ? this.#options.slots.take() : SLOT.NONE;
    if (slot === SLOT.NONE) {
      this.counters.refusedAtLimit++;
      client.close();
      return;
    }
    this.counters.accepted++;
    this.#pacer.accepted();
    if (!INHERITS) client.setNoDelay(true);
    const socket = this.newSocket(client, slot);
    this.#remember(socket);
    if (this.proxyProtocol) socket.startHeader(this.#options.handshakeTimeoutMs());
    else socket.containErrors(() => this.begin(socket, NO_BYTES));
  }

  protected newSocket(client: TcpHandle, slot: Slot): HandleSocket {
    return new HandleSocket(client, this, slot);
  }

  /**
   * Starts to serve a socket. `rest` is the input that was read together with its PROXY header. A proxy's health
   * check has a header without a client.
   */
  protected begin(socket: HandleSocket, rest: Buffer, _isHealthCheck = false): void {
    socket.start(this.#accept);
    if (rest.length > 0) socket.receiveRest(rest);
  }

  receiveProxyHeader(socket: HandleSocket, parser: ProxyHeaderParser, chunk: Buffer): void {
    const result = parser.push(chunk);
    if (result.kind === 'more') return;
    if (result.kind === 'malformed') {
      socket.breakProtocol(result.reason);
      return;
    }
    socket.proxyHeader = undefined;
    socket.clearTimer();
    const proxied = proxiedTls(result, socket.remoteAddress, this.#options.proxyCertificatesFrom);
    if (proxied !== undefined) socket.setProxied(proxied);
    if (result.source !== undefined) socket.setRemote(result.source.address, result.source.port);
    this.begin(socket, result.rest, result.source === undefined);
  }

  suspend(): void {
    if (this.#closed === undefined) this.#pacer.suspend();
  }

  close(): Promise<void> {
    this.#pacer.close();
    this.#closed ??= new Promise(resolve => this.#handle.close(() => resolve()));
    return this.#closed;
  }

  destroy(): Promise<void> {
    this.#destroyed ??= this.#destroyAll();
    return this.#destroyed;
  }

  forget(socket: HandleSocket): void {
    this.connections--;
    this.#options.slots.release(socket.slot);
    const rejection = socket.handler === undefined ? (socket.internalError ?? socket.rejection) : undefined;
    if (rejection !== undefined) {
      this.counters.handshakeFailed++;
      this.#options.onRejected?.(socket.remoteAddress, socket.remotePort, rejection);
    }
    if (socket.previous === undefined) this.#first = socket.next;
    else socket.previous.next = socket.next;
    if (socket.next !== undefined) socket.next.previous = socket.previous;
    socket.next = undefined;
    socket.previous = undefined;
  }

  settle(): void {
    if (this.connections === 0) this.#whenEmpty?.();
  }

  async #destroyAll(): Promise<void> {
    const listenerClosed = this.close();
    const empty = new Promise<void>(resolve => {
      this.#whenEmpty = resolve;
    });
    for (let socket = this.#first; socket !== undefined; socket = socket.next) socket.destroy();
    this.settle();
    await Promise.all([listenerClosed, empty]);
  }

  #remember(socket: HandleSocket): void {
    this.connections++;
    socket.next = this.#first;
    if (this.#first !== undefined) this.#first.previous = socket;
    this.#first = socket;
  }
}

/** Listens with Node's own handle. Throws SHOAL_LISTEN_IN_USE or SHOAL_LISTEN_FAILED. */
export function listenTcpHandle(options: TcpListenOptions, accept: Accept): Promise<Listener> {
  return listenOnHandle('tcp', options, (handle, port) => new HandleListener(handle, port, options, accept));
}

/** Binds a handle, and listens with the listener that `create` makes for it. */
export async function listenOnHandle(
  name: TransportName,
  options: TcpListenOptions,
  create: (handle: TcpHandle, port: number) => HandleListener,
): Promise<Listener> {
  const transport = options.upgradesTo ?? name;
  const binding = loadTcpBinding();
  assert(binding !== undefined, 'listenOnHandle without the bindings');
  const address = await resolveHost(transport, options.host, options.port);
  const handle = new binding.TCP(binding.kindServer);
  let status = bindHandle(handle, address, options);
  if (INHERITS && status === 0) handle.setNoDelay(true);
  const listener = status === 0 ? create(handle, boundPort(handle, options.port)) : undefined;
  if (status === 0) status = handle.listen(options.backlog);
  if (listener === undefined || status !== 0) {
    if (listener === undefined) handle.close();
    else await listener.close();
    throw listenError(transport, options.host, options.port, getSystemErrorName(status));
  }
  return listener;
}

function bindHandle(handle: TcpHandle, address: string, options: TcpListenOptions): number {
  if (options.fd !== undefined) return handle.open(options.fd);
  return address.includes(':') ? handle.bind6(address, options.port, 0) : handle.bind(address, options.port);
}

function boundPort(handle: TcpHandle, requested: number): number {
  const name: SocketName = {};
  return handle.getsockname(name) === 0 ? (name.port ?? requested) : requested;
}
