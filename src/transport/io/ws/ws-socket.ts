/**
 * The part of a WebSocket socket that is common to both libraries. `ws.ts` describes its behaviour and limits, and a
 * subclass implements the abstract methods for its library.
 */
import { NO_BYTES } from '../../../base/bytes.js';
import type { ReceiveMemory } from '../../receive-memory.js';
import {
  type Accept,
  type ClientCertificate,
  type ClientSocket,
  type CloseCause,
  type Gatherer,
  SLOT,
  type Slot,
  type SocketHandler,
} from '../../transport.js';
import type { TlsSlices } from '../tls/tls-slices.js';
import type { WsListenOptions } from './ws.js';
import type { Gathered, Gathering } from './ws-gathering.js';
import { type PacketBatch, SinglePackets } from './ws-single-packets.js';

const CLOSE_NORMAL = 1000;
const CLOSE_NOT_ACCEPTABLE = 1003;
const CLOSE_TRY_AGAIN_LATER = 1013;

/** The part of its listener that a socket uses. */
export interface WsSocketOwner {
  readonly transport: 'ws' | 'wss';
  readonly port: number;
  readonly options: WsListenOptions;
  readonly endTimeoutMs: number;
  readonly destroying: boolean;
  readonly gathering: Gathering;
  /** Bytes held for all paused sockets; each socket keeps its share in here. */
  heldBytes: number;
  /** The sockets whose client has closed before all of its input was handled. */
  readonly closeHeld: Set<WsSocket>;
  mayHold(socketBytes: number, bytes: number): boolean;
  forget(socket: WsSocket): void;
  settle(): void;
}

/** The facts about a client that its handshake has shown. */
export interface WsClient {
  readonly slot: Slot;
  /** The address that a proxy has named. */
  readonly address: string | undefined;
  /** Undefined without TLS. */
  readonly slices: TlsSlices | undefined;
  readonly needsSinglePackets: boolean;
  readonly failsAtPing: boolean;
}

export abstract class WsSocket implements ClientSocket, Gathered {
  readonly slot: Slot;
  protected readonly owner: WsSocketOwner;
  protected cause: CloseCause | undefined = undefined;
  /** True once this side has called `abort` or `endFrame`. The library may run its close handler within that call. */
  protected closingHere = false;
  /** Undefined without TLS. */
  protected readonly slices: TlsSlices | undefined;
  protected readonly failsAtPing: boolean;
  /** Undefined if packets may share a message. */
  readonly #singlePackets: SinglePackets | undefined;
  #handler: SocketHandler | undefined = undefined;
  #address: string | undefined;
  /** True from `start` until `closed`, while the socket may be used. */
  #live = false;
  #paused = false;
  #ending = false;
  #deliveryDue = false;
  #drainAwaited = false;
  /**
   * True if the client has closed while its input is still unhandled. `onClose` is delayed until it has been handled.
   */
  #closeHeld = false;
  #held: Buffer[] | undefined = undefined;
  #heldBytes = 0;
  #timer: NodeJS.Timeout | undefined = undefined;
  #pingTimer: NodeJS.Timeout | undefined = undefined;

  constructor(owner: WsSocketOwner, { slot, address, slices, needsSinglePackets, failsAtPing }: WsClient) {
    this.#singlePackets = needsSinglePackets ? new SinglePackets() : undefined;
    this.slices = slices;
    this.failsAtPing = failsAtPing;
    this.owner = owner;
    this.slot = slot;
    this.#address = address;
  }

  // -- implemented per library, and called only while the socket may be used -------------------------------------

  /** Bytes that the kernel has not taken. */
  protected abstract bufferedBytes(): number;
  /** Sends one binary message and returns `bufferedBytes`. */
  protected abstract sendMessage(bytes: Buffer): number;
  /** Sends several binary messages in one write. */
  protected abstract sendBatch(batch: PacketBatch): void;
  protected abstract sendPing(): void;
  /** Sends a close frame and closes the socket. */
  protected abstract endFrame(code: number, reason: string): void;
  protected abstract abort(): void;
  protected abstract readAddress(): string;
  /** Stops and resumes reading from the socket, where the library can. */
  protected abstract read(wanted: boolean): void;

  // -- called by the connection ----------------------------------------------------------------------------------

  get transport(): 'ws' | 'wss' {
    return this.owner.transport;
  }

  get remoteAddress(): string {
    this.#address ??= this.#live ? this.readAddress() : '';
    return this.#address;
  }

  get remotePort(): number {
    return 0;
  }

  get admitted(): boolean {
    return this.slot === SLOT.ADMITTED;
  }

  get certificate(): ClientCertificate | undefined {
    return undefined;
  }

  get pendingBytes(): number {
    return this.#live ? this.bufferedBytes() : 0;
  }

  get isNearlyFull(): boolean {
    return !this.owner.mayHold(this.#heldBytes, this.#heldBytes);
  }

  get holdsClose(): boolean {
    return this.#closeHeld;
  }

  write(bytes: Buffer): number {
    if (!this.#live || this.#ending || bytes.length === 0) return this.pendingBytes;
    this.slices?.note(bytes);
    const single = this.#singlePackets;
    const pending = single === undefined ? this.sendMessage(bytes) : this.#sendSingly(bytes, single);
    if (pending > 0) this.#drainAwaited = true;
    return pending;
  }

  #sendSingly(bytes: Buffer, single: SinglePackets): number {
    for (const batch of single.split(bytes, this.slices?.bytes)) this.sendBatch(batch);
    return this.bufferedBytes();
  }

  pause(): void {
    if (this.#paused || this.#ending) return;
    this.#paused = true;
    if (this.#live) this.read(false);
  }

  resume(): void {
    if (!this.#paused) return;
    this.#paused = false;
    if (this.#live && !this.#ending) this.read(true);
    if ((this.#held === undefined && !this.#closeHeld) || this.#deliveryDue) return;
    this.#deliveryDue = true;
    setImmediate(onDeliveryDue, this);
  }

  end(): void {
    if (this.#closeHeld) this.destroy();
    if (!this.#live || this.#ending) return;
    this.#ending = true;
    this.#releaseHeld();
    // Both libraries would flush by themselves, but without a time limit as long as the client takes a few bytes.
    if (this.bufferedBytes() === 0) this.#closeFrame(CLOSE_NORMAL, '');
    else this.limitEnd();
    if (this.#paused && this.#live) this.read(true);
  }

  destroy(): void {
    if (this.#closeHeld && !this.#ending) this.#dropClose();
    if (!this.#live) return;
    this.#ending = true;
    this.closingHere = true;
    this.abort();
  }

  // -- called by the listener ------------------------------------------------------------------------------------

  start(accept: Accept): void {
    this.#live = true;
    const { pingMs = 0 } = this.owner.options;
    if (pingMs > 0) this.#pingTimer = setInterval(onPingDue, pingMs, this);
    this.#handler = accept(this);
  }

  /** The client need not answer. A ping is left out while output waits, so pings cannot pile up. */
  ping(): void {
    if (!this.acceptsInput || this.bufferedBytes() > 0) return;
    if (this.failsAtPing) this.sendMessage(NO_BYTES);
    else this.sendPing();
  }

  protected get acceptsInput(): boolean {
    return this.#live && !this.#ending;
  }

  protected refuseText(): void {
    this.owner.gathering.end();
    if (!this.acceptsInput) return;
    this.#refuse(CLOSE_NOT_ACCEPTABLE, { kind: 'protocol', reason: 'a WebSocket text frame' });
  }

  /** Logs a message that the library has refused for its size, so that its packet has not reached the decoder. */
  reportOversize(): void {
    const { messageBytesMax, onRejected } = this.owner.options;
    const reason = `a WebSocket message has more than ${messageBytesMax} bytes, which is far above limits.packetBytesMax`;
    onRejected?.(this.remoteAddress, undefined, reason);
  }

  get memory(): ReceiveMemory {
    return this.#handler!.memory;
  }

  announce(gatherer: Gatherer): void {
    this.#handler!.onGathering(gatherer);
  }

  deliver(bytes: Buffer, start: number, end: number): void {
    if (this.#held !== undefined && this.acceptsInput) this.#makeRoom(end - start);
    if (!this.acceptsInput) return;
    if (!this.#paused && this.#held === undefined) this.#handler!.onData(bytes, start, end);
    else if (this.owner.mayHold(this.#heldBytes, end - start)) this.#hold(bytes.subarray(start, end));
    else this.#refuse(CLOSE_TRY_AGAIN_LATER, { kind: 'limit', reason: 'sent too much while paused' });
  }

  /** The handler looks at `isNearlyFull` only once a second, and a fast client fills the rest sooner. */
  #makeRoom(bytes: number): void {
    if (this.owner.mayHold(this.#heldBytes, bytes)) return;
    if (this.#paused) this.#handler!.onInputFull?.();
    this.deliverHeld();
  }

  protected caughtUp(): void {
    if (this.acceptsInput) this.#handler!.onCaughtUp?.();
  }

  /** Checks whether the kernel has taken all output, and then reports the drain or completes a pending `end`. */
  protected drained(): void {
    if (!this.#live || this.bufferedBytes() > 0) return;
    if (this.#ending) {
      if (!this.closingHere) this.#closeFrame(CLOSE_NORMAL, '');
      return;
    }
    if (!this.#drainAwaited) return;
    this.#drainAwaited = false;
    this.#handler!.onDrain();
  }

  /**
   * Handles the socket's close. For a paused socket `onClose` is delayed by up to `endTimeoutMs`. This mirrors TCP, where
   * a paused socket does not see the close until it has handled the earlier input.
   */
  protected closed(): void {
    this.slices?.release();
    this.#live = false;
    clearInterval(this.#pingTimer);
    clearTimeout(this.#timer);
    this.#timer = undefined;
    const last = this.owner.gathering.takeLast(this);
    const byClient = !this.#ending && !this.owner.destroying;
    if (byClient && last !== undefined) {
      if (!this.#paused && this.#held === undefined) this.#handler!.onData(last, 0, last.length);
      else if (this.owner.mayHold(this.#heldBytes, last.length)) this.#hold(last);
    }
    if (byClient && (this.#paused || this.#held !== undefined)) {
      this.#closeHeld = true;
      this.owner.closeHeld.add(this);
      this.#timer = setTimeout(onHeldTimeout, this.owner.endTimeoutMs, this);
      return;
    }
    this.#ending = true;
    this.#releaseHeld();
    if (this.closingHere || this.owner.destroying) setImmediate(onClosedDue, this);
    else this.notifyClosed();
  }

  notifyClosed(): void {
    this.owner.forget(this);
    this.#handler?.onClose(this.cause);
    this.owner.settle();
  }

  deliverHeld(): void {
    this.#deliveryDue = false;
    const held = this.#held ?? [];
    let next = 0;
    while (next < held.length && !this.#paused && !this.#ending) {
      const chunk = held[next++]!;
      this.#heldBytes -= chunk.length;
      this.owner.heldBytes -= chunk.length;
      this.#handler!.onData(chunk, 0, chunk.length);
    }
    if (this.#ending) return;
    this.#held = next < held.length ? held.slice(next) : undefined;
    if (this.#held === undefined && this.#closeHeld && !this.#paused) this.#dropClose();
  }

  /** Ends the wait for `resume` after the client has closed. */
  #dropClose(): void {
    this.#ending = true;
    this.owner.closeHeld.delete(this);
    this.#releaseHeld();
    clearTimeout(this.#timer);
    this.#timer = undefined;
    setImmediate(onClosedDue, this);
  }

  /** Starts the timer that destroys the socket if it has not closed within `endTimeoutMs`. */
  protected limitEnd(): void {
    this.#timer ??= setTimeout(onEndTimeout, this.owner.endTimeoutMs, this);
  }

  endTimedOut(): void {
    if (this.pendingBytes > 0) this.cause ??= { kind: 'limit', reason: 'could not flush in time' };
    this.destroy();
  }

  #hold(chunk: Buffer): void {
    this.memory.keep();
    this.#held ??= [];
    this.#held.push(chunk);
    this.#heldBytes += chunk.length;
    this.owner.heldBytes += chunk.length;
  }

  #releaseHeld(): void {
    this.owner.heldBytes -= this.#heldBytes;
    this.#heldBytes = 0;
    this.#held = undefined;
  }

  #refuse(code: number, cause: CloseCause & { readonly reason: string }): void {
    this.cause ??= cause;
    this.#ending = true;
    this.#closeFrame(code, cause.reason);
  }

  #closeFrame(code: number, reason: string): void {
    this.closingHere = true;
    this.endFrame(code, reason);
  }
}

function onDeliveryDue(socket: WsSocket): void {
  socket.deliverHeld();
}

function onPingDue(socket: WsSocket): void {
  socket.ping();
}

function onHeldTimeout(socket: WsSocket): void {
  socket.destroy();
}

function onEndTimeout(socket: WsSocket): void {
  socket.endTimedOut();
}

function onClosedDue(socket: WsSocket): void {
  socket.notifyClosed();
}
