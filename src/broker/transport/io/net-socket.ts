/**
 * A client socket on a `net.Socket` or a `tls.TLSSocket`. It uses only Node's public interface, so it is the fallback for
 * TCP and TLS. All sockets share the same listener functions, which find their owner by a symbol.
 */

import type { Socket } from 'node:net';
import { sendQueueBytes } from '../../../common/base/io/libc.js';
import { plainAddress } from '../../../common/base/ip.js';
import type {
  ClientCertificate,
  ClientSocket,
  CloseCause,
  SocketHandler,
  SocketQueues,
  SocketTable,
} from '../transport.js';
import { httpErrorFor } from './http-visitor.js';
import type { Origin } from './net-listener.js';
import type { TlsSlices } from './tls/tls-slices.js';

const CLIENT_SOCKET = Symbol('socket');

type OwnedSocket = Socket & { [CLIENT_SOCKET]?: NetSocket };

/** The part of its listener that a socket uses. */
export interface NetSocketOwner {
  readonly endTimeoutMs: number;
  readonly destroying: boolean;
  readonly servesHttp: boolean;
  /** The sockets whose client has closed before all of its input was handled. */
  readonly closeHeld: Set<NetSocket>;
}

export class NetSocket implements ClientSocket {
  readonly transport: 'tcp' | 'tls';
  readonly remoteAddress: string;
  readonly remotePort: number;
  readonly admitted: boolean;
  readonly certificate: ClientCertificate | undefined;
  readonly #socket: OwnedSocket;
  readonly #raw: Socket;
  readonly #owner: NetSocketOwner;
  /** Undefined without TLS. */
  readonly #slices: TlsSlices | undefined;
  #handler: SocketHandler | undefined = undefined;
  #open = true;
  #isNew = true;
  #paused = false;
  #drainAwaited = false;
  /** True if the socket has closed while it was paused. `onClose` is delayed until the handler resumes. */
  #closeHeld = false;
  #cause: CloseCause | undefined = undefined;
  #timer: NodeJS.Timeout | undefined = undefined;
  /** Detects a drain in the write callback, because the 'drain' event fires only above the high-water mark. */
  readonly #onWritten = (): void => {
    if (!this.#drainAwaited || !this.#open || this.#socket.destroyed || this.#socket.writableLength > 0)
      return;
    this.#drainAwaited = false;
    this.#handler!.onDrain();
  };

  constructor(
    socket: Socket,
    owner: NetSocketOwner,
    { raw, source, certificate, admitted }: Origin,
    slices: TlsSlices | undefined,
  ) {
    this.#socket = socket;
    this.#raw = raw;
    this.#owner = owner;
    this.#slices = slices;
    this.transport = slices === undefined ? 'tcp' : 'tls';
    this.remoteAddress = plainAddress(source?.address ?? socket.remoteAddress ?? '');
    this.remotePort = source?.port ?? socket.remotePort ?? 0;
    this.admitted = admitted;
    this.certificate = certificate;
    this.#socket[CLIENT_SOCKET] = this;
  }

  get pendingBytes(): number {
    return this.#socket.destroyed ? 0 : this.#socket.writableLength;
  }

  get sliceBytes(): number | undefined {
    return this.slices?.bytes;
  }

  get slices(): TlsSlices | undefined {
    return this.#socket.destroyed ? undefined : this.#slices;
  }

  get arrivedBytes(): number | undefined {
    return this.transport === 'tls' ? this.#raw.bytesRead : undefined;
  }

  get holdsClose(): boolean {
    return this.#closeHeld;
  }

  probe(seconds: number): void {
    probeSocket(this.#raw, seconds);
  }

  /** Starts listening to the socket, which is paused until then. It is called once, with the acceptor's handler. */
  start(handler: SocketHandler): void {
    this.#handler = handler;
    // A 'data' listener would start the flow unless the socket is paused explicitly.
    this.#socket.pause();
    this.#socket.on('data', onData);
    this.#socket.on('error', onError);
    this.#socket.on('close', onClose);
    if (this.#open && !this.#paused) this.#socket.resume();
  }

  write(bytes: Buffer): number {
    if (!this.#open || this.#closeHeld || bytes.length === 0) return this.pendingBytes;
    if (!this.#socket.destroyed) this.#slices?.note(bytes);
    this.#socket.write(bytes, this.#onWritten);
    return this.#afterWrite();
  }

  writev(parts: Buffer[]): number {
    if (!this.#open || this.#closeHeld) return this.pendingBytes;
    this.#socket.cork();
    for (const part of parts) this.#socket.write(part, this.#onWritten);
    this.#socket.uncork();
    return this.#afterWrite();
  }

  #afterWrite(): number {
    const pending = this.#socket.writableLength;
    if (pending > 0) this.#drainAwaited = true;
    return pending;
  }

  pause(): void {
    if (this.#paused || !this.#open) return;
    this.#paused = true;
    if (this.#handler !== undefined) this.#socket.pause();
  }

  resume(): void {
    if (!this.#paused || !this.#open) return;
    this.#paused = false;
    if (this.#closeHeld) setImmediate(onCloseDue, this);
    else if (this.#handler !== undefined) this.#socket.resume();
  }

  end(): void {
    if (this.#closeHeld) this.destroy();
    if (!this.#open) return;
    this.#open = false;
    this.#timer = setTimeout(onEndTimeout, this.#owner.endTimeoutMs, this);
    this.#socket.end();
    // Only a flowing socket sees the client's FIN.
    this.#socket.resume();
  }

  destroy(): void {
    this.#open = false;
    if (this.#closeHeld) setImmediate(onCloseDue, this);
    else this.#socket.destroy();
  }

  reset(): void {
    if (this.#open) resetSocket(this.#raw);
    this.destroy();
  }

  undeliveredBytes(): number {
    // A Unix socket, which has no port, would report the memory of its queue instead of its bytes.
    const fd = (this.#raw as { _handle?: { fd?: number } | null })._handle?.fd;
    return fd === undefined || this.#raw.remotePort === undefined ? 0 : sendQueueBytes(fd);
  }

  queuesIn(sockets: SocketTable): SocketQueues | undefined {
    return queuesOfSocket(this.#raw, sockets);
  }

  received(chunk: Buffer): void {
    if (!this.#open || (this.#isNew && this.#rejectsHttp(chunk))) return;
    this.#handler!.onData(chunk, 0, chunk.length);
  }

  #rejectsHttp(chunk: Buffer): boolean {
    this.#isNew = false;
    const response = this.#owner.servesHttp ? undefined : httpErrorFor(chunk, 0, chunk.length);
    if (response === undefined) return false;
    this.#cause = { kind: 'protocol', reason: 'an HTTP request' };
    this.write(response);
    this.end();
    return true;
  }

  failed(error: NodeJS.ErrnoException): void {
    this.#cause ??= { kind: 'error', code: error.code ?? 'EUNKNOWN' };
  }

  /**
   * Handles the socket's close, which Node reports even if the socket is not being read. For a paused socket `onClose` is
   * delayed by up to `endTimeoutMs`, because the client's last packets may still be in progress.
   */
  closed(): void {
    this.#slices?.release();
    clearTimeout(this.#timer);
    this.#timer = undefined;
    if (this.#open && this.#paused && !this.#owner.destroying) {
      this.#closeHeld = true;
      this.#owner.closeHeld.add(this);
      this.#timer = setTimeout(onHeldTimeout, this.#owner.endTimeoutMs, this);
      return;
    }
    this.#open = false;
    this.#handler!.onClose(this.#cause);
  }

  /** Delivers the input that the stream has buffered, and calls the delayed `onClose`, unless the socket has been paused again. */
  closeDue(): void {
    // A closed stream emits no data, but still returns it.
    while (this.#open && !this.#paused && this.#socket.readableLength > 0) this.received(this.#socket.read());
    if (!this.#closeHeld || (this.#open && this.#paused)) return;
    this.#closeHeld = false;
    this.#open = false;
    this.#owner.closeHeld.delete(this);
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#handler!.onClose(this.#cause);
  }

  endTimedOut(): void {
    if (this.#socket.writableLength > 0 || !this.#socket.writableFinished) {
      this.#cause ??= { kind: 'limit', reason: 'could not flush in time' };
    }
    this.#socket.destroy();
  }
}

/** The sockets that the kernel probes already. */
const probed = new WeakSet<Socket>();

/** Implements `ClientSocket.probe` by TCP keep-alive. */
function probeSocket(socket: Socket, seconds: number): void {
  if (probed.has(socket) || socket.destroyed) return;
  probed.add(socket);
  socket.setKeepAlive(true, seconds * 1000);
}

/** Implements `ClientSocket.queuesIn`. A Unix socket has no ports, and is not in the table. */
function queuesOfSocket(socket: Socket, sockets: SocketTable): SocketQueues | undefined {
  const { localPort, remoteAddress, remotePort } = socket;
  return localPort && remoteAddress && remotePort
    ? sockets.find(localPort, remoteAddress, remotePort)
    : undefined;
}

/** Resets a TCP socket, unless it is closing already. */
function resetSocket(socket: Socket): void {
  if (socket.writable && socket.remotePort !== undefined) socket.resetAndDestroy();
}

function onData(this: OwnedSocket, chunk: Buffer): void {
  this[CLIENT_SOCKET]!.received(chunk);
}

function onError(this: OwnedSocket, error: Error): void {
  this[CLIENT_SOCKET]!.failed(error);
}

function onClose(this: OwnedSocket): void {
  this[CLIENT_SOCKET]!.closed();
}

function onCloseDue(socket: NetSocket): void {
  socket.closeDue();
}

function onHeldTimeout(socket: NetSocket): void {
  socket.destroy();
}

function onEndTimeout(socket: NetSocket): void {
  socket.endTimedOut();
}
