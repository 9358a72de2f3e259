import { once } from 'node:events';
import { createServer, type Server, type Socket } from 'node:net';
import { createServer as createTlsServer, type Server as TlsServer } from 'node:tls';
import { restWithoutDescriptors } from '../../../common/base/io/descriptors.js';
import { plainAddress } from '../../../common/base/ip.js';
import { STREAM_PACKET_BYTES_MAX } from '../transport.js';
import { formatAddress } from './address.js';
import { FrameReader } from './frame-reader.js';
import { ACK_BYTES } from './stream-link.js';
import type { StreamSecurity } from './stream-tls.js';

/** The limit on incoming connections. At the limit, the oldest one without a packet is closed, or else the new one. */
export const INBOUND_MAX = 2_048;

/** The time-out for the TLS handshake and the first packet, and for each later packet from its first byte. */
export const FRAME_TIMEOUT_MS = 10_000;

/** A connection is closed after this long without a packet. Senders close an idle connection earlier. */
export const INBOUND_IDLE_MS = 60_000;

/** Incomplete packets of all connections; above that, the connection with the largest one is closed. */
export const PARTIAL_BYTES_MAX = 67_108_864;

/** The bound on acknowledgements that the other host does not read. */
const UNREAD_ACKS_BYTES_MAX = 65_536;

/** The length of the kernel's accept queue. A whole cluster may connect at once. */
const BACKLOG = 1_024;

export interface StreamServerSink {
  /** Returns false for an invalid packet, which closes the connection. */
  frame(bytes: Buffer, from: string): boolean;
}

export interface StreamServerCounters {
  accepted: number;
  /** Connections refused or closed because of INBOUND_MAX. */
  crowdedOut: number;
  /** Connections closed for a time-out, an oversized frame or an invalid packet. */
  dropped: number;
  tlsFailed: number;
}

/** One incoming connection. */
interface Inbound {
  readonly socket: Socket;
  readonly reader: FrameReader;
  readonly from: string;
  frames: number;
  /** The time at which the connection was accepted, its last packet was complete, or its incomplete packet began. */
  sinceMs: number;
  hasPartial: boolean;
}

/** Receives frames from other hosts. The memory that an unauthenticated sender can occupy is bounded. */
export class StreamServer {
  readonly counters: StreamServerCounters = { accepted: 0, crowdedOut: 0, dropped: 0, tlsFailed: 0 };
  private readonly server: Server;
  private readonly sink: StreamServerSink;
  /** The connections by remote address and port, oldest first. With TLS, each is reported before and after its handshake. */
  private readonly inbound = new Map<string, Inbound>();
  private partialBytes = 0;

  constructor(security: StreamSecurity | undefined, sink: StreamServerSink) {
    this.sink = sink;
    this.server =
      security === undefined
        ? createServer()
        : createTlsServer({
            ...security.files,
            requestCert: security.isMutual,
            rejectUnauthorized: security.isMutual,
            handshakeTimeout: FRAME_TIMEOUT_MS,
          });
    this.server.on('connection', socket => this.accept(socket, security === undefined));
    if (security === undefined) return;
    this.server.on('secureConnection', (socket: Socket) => this.secured(socket));
    this.server.on('tlsClientError', () => {
      this.counters.tlsFailed++;
    });
  }

  get size(): number {
    return this.inbound.size;
  }

  get pendingBytes(): number {
    return this.partialBytes;
  }

  /** Resolves with the port; rejects with the system's error. */
  async listen(host: string, port: number, ipv6Only: boolean): Promise<number> {
    const { server } = this;
    await once(server.listen({ host, port, ipv6Only, backlog: BACKLOG }), 'listening');
    await restWithoutDescriptors(server, BACKLOG);
    // Out of descriptors: the kernel keeps the connection, and it is accepted later.
    server.on('error', () => {});
    return (server.address() as { port: number }).port;
  }

  /** Renews the certificate for new connections. */
  renew({ files }: StreamSecurity): void {
    (this.server as TlsServer).setSecureContext(files);
  }

  sweep(nowMs: number): void {
    for (const inbound of this.inbound.values()) {
      const isBusy = inbound.frames === 0 || inbound.hasPartial;
      if (nowMs - inbound.sinceMs <= (isBusy ? FRAME_TIMEOUT_MS : INBOUND_IDLE_MS)) continue;
      if (isBusy) this.drop(inbound);
      else inbound.socket.destroy();
    }
  }

  close(): Promise<void> {
    for (const { socket } of this.inbound.values()) socket.destroy();
    return this.server[Symbol.asyncDispose]();
  }

  private accept(socket: Socket, isReady: boolean): void {
    const { remoteAddress, remotePort } = socket;
    if (remoteAddress === undefined || (this.inbound.size >= INBOUND_MAX && !this.evictSilent())) {
      this.counters.crowdedOut++;
      socket.destroy();
      return;
    }
    this.counters.accepted++;
    const key = `${remoteAddress} ${remotePort}`;
    const inbound: Inbound = {
      socket,
      reader: new FrameReader(STREAM_PACKET_BYTES_MAX),
      from: formatAddress(plainAddress(remoteAddress), remotePort!),
      frames: 0,
      sinceMs: performance.now(),
      hasPartial: false,
    };
    this.inbound.set(key, inbound);
    socket.on('error', () => {});
    socket.on('close', () => {
      this.release(inbound);
      if (this.inbound.get(key) === inbound) this.inbound.delete(key);
    });
    if (isReady) this.attach(inbound, socket);
  }

  private secured(socket: Socket): void {
    const inbound = this.inbound.get(`${socket.remoteAddress} ${socket.remotePort}`);
    if (inbound === undefined) {
      socket.destroy();
      return;
    }
    socket.on('error', () => {});
    this.attach(inbound, socket);
  }

  private attach(inbound: Inbound, socket: Socket): void {
    socket.setNoDelay(true);
    socket.on('data', (chunk: Buffer) => this.receive(inbound, socket, chunk));
  }

  private receive(inbound: Inbound, socket: Socket, chunk: Buffer): void {
    if (inbound.socket.destroyed) return;
    const { reader } = inbound;
    const before = reader.pendingBytes;
    const framesBefore = inbound.frames;
    const isReadable = reader.push(chunk, frame => {
      inbound.frames++;
      return this.sink.frame(frame, inbound.from);
    });
    this.partialBytes += reader.pendingBytes - before;
    if (!isReadable || socket.writableLength > UNREAD_ACKS_BYTES_MAX) return this.drop(inbound);
    const hasFrames = inbound.frames > framesBefore;
    const hasPartial = reader.pendingBytes > 0;
    if (hasFrames || (hasPartial && !inbound.hasPartial && inbound.frames > 0)) {
      inbound.sinceMs = performance.now();
    }
    inbound.hasPartial = hasPartial;
    if (hasFrames) acknowledge(socket, inbound.frames);
    if (this.partialBytes > PARTIAL_BYTES_MAX) this.dropLargest();
  }

  private drop(inbound: Inbound): void {
    this.counters.dropped++;
    this.release(inbound);
    inbound.socket.destroy();
  }

  private release({ reader }: Inbound): void {
    this.partialBytes -= reader.pendingBytes;
    reader.pendingBytes = 0;
  }

  private evictSilent(): boolean {
    for (const [key, inbound] of this.inbound) {
      if (inbound.frames > 0) continue;
      this.counters.crowdedOut++;
      this.release(inbound);
      inbound.socket.destroy();
      // The entry is removed now, because the socket's 'close' event comes later.
      this.inbound.delete(key);
      return true;
    }
    return false;
  }

  private dropLargest(): void {
    let largest: Inbound | undefined;
    for (const inbound of this.inbound.values()) {
      if (inbound.socket.destroyed) continue;
      if (largest === undefined || inbound.reader.pendingBytes > largest.reader.pendingBytes)
        largest = inbound;
    }
    if (largest !== undefined) this.drop(largest);
  }
}

function acknowledge(socket: Socket, frames: number): void {
  const bytes = Buffer.allocUnsafe(ACK_BYTES);
  bytes.writeUInt32BE(frames >>> 0, 0);
  socket.write(bytes);
}
