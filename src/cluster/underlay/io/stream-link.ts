import { connect, type Socket } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { NO_BYTES } from '../../../common/base/bytes.js';
import type { Address } from '../message.js';
import { FRAME_HEADER_BYTES } from './frame-reader.js';
import type { StreamSecurity } from './stream-tls.js';

/** The limit on unacknowledged bytes for one address. Above it, packets are dropped and reported as unreachable. */
export const LINK_BYTES_MAX = 4_194_304;

/** The time-out for the name lookup, the connection and the TLS handshake together. */
export const CONNECT_TIMEOUT_MS = 5_000;

/** If sent packets stay unacknowledged this long, the path is cut or the other host has stopped. */
export const ACK_TIMEOUT_MS = 10_000;

/** A link is closed after this long without a packet. */
export const LINK_IDLE_MS = 15_000;

/** The size of an acknowledgement: the number of frames received, modulo 2^32, big-endian. */
export const ACK_BYTES = 4;

/** Receives the events of a link. */
export interface LinkOwner {
  readonly security: StreamSecurity | undefined;
  /** The link is closed; `lost` packets were not acknowledged. */
  closed(link: StreamLink, lost: number): void;
  acknowledged(bytes: number): void;
}

/**
 * One outgoing connection, which sends frames and receives acknowledgements. The receiver reports how many frames it has
 * taken, because TCP does not tell a sender what arrived, and needs a quarter of an hour to notice a cut path.
 */
export class StreamLink {
  readonly to: Address;
  /** Frames that are not acknowledged, with their headers. */
  pendingBytes = 0;
  usedMs: number;
  private readonly owner: LinkOwner;
  private readonly sizes: number[] = [];
  private sizesStart = 0;
  private socket: Socket | undefined;
  /** Frames given before the name was known. */
  private waiting: Uint8Array[] | undefined = [];
  private isOpen = false;
  private isClosed = false;
  private isCorked = false;
  private acks = 0;
  private partial = NO_BYTES;
  private progressMs: number;

  constructor(to: Address, owner: LinkOwner, nowMs: number) {
    this.to = to;
    this.owner = owner;
    this.usedMs = nowMs;
    this.progressMs = nowMs;
  }

  get isIdle(): boolean {
    return this.pendingBytes === 0;
  }

  /** Queues a packet. Returns false if the link is full or closed. */
  send(bytes: Uint8Array, nowMs: number): boolean {
    const size = FRAME_HEADER_BYTES + bytes.length;
    if (this.isClosed || this.pendingBytes + size > LINK_BYTES_MAX) return false;
    if (this.isIdle) this.progressMs = nowMs;
    this.usedMs = nowMs;
    this.pendingBytes += size;
    this.sizes.push(size);
    if (this.waiting === undefined) this.write(bytes);
    else this.waiting.push(bytes);
    return true;
  }

  /** Connects once the name has been resolved. `ip` is undefined if the lookup failed. */
  open(ip: string | undefined, port: number): void {
    if (this.isClosed) return;
    if (ip === undefined) return this.close();
    const { security } = this.owner;
    const socket =
      security === undefined
        ? connect({ host: ip, port })
        : connectTls({
            host: ip,
            port,
            secureContext: security.context,
            rejectUnauthorized: security.isMutual,
            checkServerIdentity: () => undefined,
          });
    this.socket = socket;
    socket.setNoDelay(true);
    socket.on(security === undefined ? 'connect' : 'secureConnect', () => {
      this.isOpen = true;
      this.progressMs = performance.now();
    });
    socket.on('data', (chunk: Buffer) => this.read(chunk));
    // 'close' follows each error.
    socket.on('error', () => {});
    socket.on('end', () => this.close());
    socket.on('close', () => this.close());
    const frames = this.waiting!;
    this.waiting = undefined;
    for (const bytes of frames) this.write(bytes);
  }

  /** Closes the link if it is stuck or idle. */
  sweep(nowMs: number): void {
    const timeoutMs = this.isOpen ? ACK_TIMEOUT_MS : CONNECT_TIMEOUT_MS;
    if (!this.isIdle && nowMs - this.progressMs > timeoutMs) this.close();
    else if (this.isIdle && nowMs - this.usedMs > LINK_IDLE_MS) this.close();
  }

  close(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    if (this.isIdle) this.socket?.destroySoon();
    else this.socket?.destroy();
    const lost = this.sizes.length - this.sizesStart;
    this.owner.acknowledged(this.pendingBytes);
    this.pendingBytes = 0;
    this.waiting = undefined;
    this.owner.closed(this, lost);
  }

  private write(bytes: Uint8Array): void {
    const socket = this.socket!;
    if (!this.isCorked) {
      this.isCorked = true;
      socket.cork();
      process.nextTick(() => {
        this.isCorked = false;
        socket.uncork();
      });
    }
    const header = Buffer.allocUnsafe(FRAME_HEADER_BYTES);
    header.writeUInt32BE(bytes.length, 0);
    socket.write(header);
    socket.write(bytes);
  }

  private read(chunk: Buffer): void {
    const bytes = this.partial.length === 0 ? chunk : Buffer.concat([this.partial, chunk]);
    const end = bytes.length - (bytes.length % ACK_BYTES);
    // Acknowledgements are cumulative, so the last one says it all.
    if (end > 0 && !this.acknowledge(bytes.readUInt32BE(end - ACK_BYTES))) return this.close();
    this.partial = Buffer.from(bytes.subarray(end));
  }

  /** Applies an acknowledgement. Returns false if it covers more frames than were sent. */
  private acknowledge(count: number): boolean {
    const more = (count - this.acks) >>> 0;
    if (more > this.sizes.length - this.sizesStart) return false;
    this.acks = count;
    let bytes = 0;
    for (let step = 0; step < more; step++) bytes += this.sizes[this.sizesStart++]!;
    if (this.sizesStart * 2 > this.sizes.length) {
      this.sizes.splice(0, this.sizesStart);
      this.sizesStart = 0;
    }
    this.pendingBytes -= bytes;
    this.progressMs = performance.now();
    this.owner.acknowledged(bytes);
    return true;
  }
}
