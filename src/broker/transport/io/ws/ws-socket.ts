/**
 * The states of a WebSocket of uWebSockets.js, and the input that it holds during a pause. `ws.ts` describes its behaviour
 * and limits, and `ws-native.ts` implements the abstract methods.
 */
import { NO_BYTES } from '../../../../common/base/bytes.js';
import { Fifo } from '../../../../common/base/fifo.js';
import type { ReceiveMemory } from '../../receive-memory.js';
import {
  type Accept,
  type ClientCertificate,
  type ClientSocket,
  type CloseCause,
  SLOT,
  type Slot,
  type SocketHandler,
} from '../../transport.js';
import type { TlsSlices } from '../tls/tls-slices.js';
import type { WsListenOptions } from './ws.js';
import { CLOSE, oversizeReason } from './ws-frames.js';
import { type PacketBatch, SinglePackets } from './ws-single-packets.js';

/** The part of its listener that a socket uses. */
export interface WsSocketOwner {
  readonly transport: 'ws' | 'wss';
  readonly port: number;
  readonly options: WsListenOptions;
  readonly endTimeoutMs: number;
  readonly destroying: boolean;
  /** The bytes held for all paused sockets, of which each counts with at most `heldBytesMax`. */
  heldBytes: number;
  /** The sockets whose client has closed before all of its input was handled. */
  readonly closeHeld: Set<WsSocket>;
  mayHold(socketBytes: number, bytes: number): boolean;
  /** Returns whether the node can afford that a socket exceeds the limits of `mayHold`. */
  hasMemoryFor(socketBytes: number, bytes: number): boolean;
  forget(socket: WsSocket): void;
  settle(): void;
}

/** The facts about a client that its handshake has shown. */
export interface WsClient {
  readonly slot: Slot;
  /** The address that a proxy has named. */
  readonly address: string | undefined;
  /** 0 if a proxy has named only the address. */
  readonly port: number;
  /** Undefined without TLS. */
  readonly slices: TlsSlices | undefined;
  readonly needsSinglePackets: boolean;
  readonly failsAtPing: boolean;
}

/**
 * | state | the library's socket | meaning |
 * | --- | --- | --- |
 * | idle | may not be used | It has not started yet, or it has just closed and its last input is being handled. |
 * | open | may be used | It reads and writes. |
 * | flushing | may be used | `end` waits until the kernel has taken the output. |
 * | closing | may be used | This side has called `abort` or `endFrame`, within which the library may report the close. |
 * | closeHeld | has closed | The client has closed, and `onClose` waits until its input has been handled. |
 * | closeReleased | has closed | That wait has ended, and `onClose` follows. |
 * | closed | has closed | It has closed without such a wait. |
 */
type State = 'idle' | 'open' | 'flushing' | 'closing' | 'closeHeld' | 'closeReleased' | 'closed';

export abstract class WsSocket implements ClientSocket {
  readonly slot: Slot;
  readonly remotePort: number;
  protected readonly owner: WsSocketOwner;
  protected cause: CloseCause | undefined = undefined;
  /** Undefined without TLS. */
  readonly slices: TlsSlices | undefined;
  protected readonly failsAtPing: boolean;
  /** Undefined if packets may share a message. */
  readonly #singlePackets: SinglePackets | undefined;
  #handler: SocketHandler | undefined = undefined;
  #address: string | undefined;
  #state: State = 'idle';
  #paused = false;
  #deliveryDue = false;
  #drainAwaited = false;
  #held: Fifo<Buffer> | undefined = undefined;
  #heldBytes = 0;
  #timer: NodeJS.Timeout | undefined = undefined;
  #pingTimer: NodeJS.Timeout | undefined = undefined;

  constructor(
    owner: WsSocketOwner,
    { slot, address, port, slices, needsSinglePackets, failsAtPing }: WsClient,
  ) {
    this.#singlePackets = needsSinglePackets ? new SinglePackets() : undefined;
    this.slices = slices;
    this.failsAtPing = failsAtPing;
    this.owner = owner;
    this.slot = slot;
    this.remotePort = port;
    this.#address = address;
  }

  get #isUsable(): boolean {
    return this.#state === 'open' || this.#state === 'flushing' || this.#state === 'closing';
  }

  /** True once the handler gets no more input. */
  get #isEnding(): boolean {
    return this.#state !== 'open' && this.#state !== 'idle' && this.#state !== 'closeHeld';
  }

  /** False once this side has begun to close, because later errors only follow from that. */
  protected get takesCause(): boolean {
    return this.#state !== 'closing' && this.#state !== 'closed';
  }

  // -- implemented by the subclass, and called only while the socket may be used ---------------------------------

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

  // -- called by the connection ----------------------------------------------------------------------------------

  get transport(): 'ws' | 'wss' {
    return this.owner.transport;
  }

  get remoteAddress(): string {
    this.#address ??= this.#isUsable ? this.readAddress() : '';
    return this.#address;
  }

  get admitted(): boolean {
    return this.slot === SLOT.ADMITTED;
  }

  get certificate(): ClientCertificate | undefined {
    return undefined;
  }

  get pendingBytes(): number {
    return this.#isUsable ? this.bufferedBytes() : 0;
  }

  get isNearlyFull(): boolean {
    return !this.owner.mayHold(this.#heldBytes, this.#heldBytes);
  }

  get holdsClose(): boolean {
    return this.#state === 'closeHeld' || this.#state === 'closeReleased';
  }

  write(bytes: Buffer): number {
    if (this.#state !== 'open' || bytes.length === 0) return this.pendingBytes;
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
    if (this.#paused || this.#isEnding) return;
    this.#paused = true;
  }

  resume(): void {
    if (!this.#paused) return;
    this.#paused = false;
    if ((this.#held === undefined && this.#state !== 'closeHeld') || this.#deliveryDue) return;
    this.#deliveryDue = true;
    setImmediate(onDeliveryDue, this);
  }

  end(): void {
    if (this.#state === 'closeHeld') this.#dropClose();
    if (this.#state !== 'open') return;
    this.#state = 'flushing';
    this.#releaseHeld();
    // The library would flush by itself, but without a time limit as long as the client takes a few bytes.
    if (this.bufferedBytes() === 0) this.#closeFrame(CLOSE.NORMAL, '');
    else this.limitEnd();
  }

  destroy(): void {
    if (this.#state === 'closeHeld') this.#dropClose();
    if (!this.#isUsable) return;
    this.#state = 'closing';
    this.abort();
  }

  // -- called by the listener ------------------------------------------------------------------------------------

  start(accept: Accept): void {
    this.#state = 'open';
    const { pingMs = 0 } = this.owner.options;
    if (pingMs > 0) this.#pingTimer = setInterval(onPingDue, pingMs, this);
    this.#handler = accept(this);
  }

  /** The client need not answer. A ping is left out while output waits, so pings neither pile up nor divide a packet. */
  ping(isEmptyMessage = this.failsAtPing): void {
    if (!this.acceptsInput || this.bufferedBytes() > 0 || this.#handler!.hasUnwrittenOutput) return;
    if (isEmptyMessage) this.sendMessage(NO_BYTES);
    else this.sendPing();
  }

  protected get acceptsInput(): boolean {
    return this.#state === 'open';
  }

  protected refuseText(): void {
    if (!this.acceptsInput) return;
    this.#refuse(CLOSE.NOT_ACCEPTABLE, { kind: 'protocol', reason: 'a WebSocket text frame' });
  }

  reportOversize(): void {
    const { messageBytesMax, onRejected } = this.owner.options;
    onRejected?.(this.remoteAddress, undefined, oversizeReason(messageBytesMax));
  }

  get memory(): ReceiveMemory {
    return this.#handler!.memory;
  }

  protected get handler(): SocketHandler {
    return this.#handler!;
  }

  deliver(bytes: Buffer, start: number, end: number, mayEndTurn = false): void {
    if (this.#held !== undefined && this.acceptsInput) this.#makeRoom(end - start);
    if (!this.acceptsInput) return;
    if (!this.#paused && this.#held === undefined) this.#handler!.onData(bytes, start, end, mayEndTurn);
    else {
      const mayHold = this.#mayHold(end - start);
      // A measurement of the memory may close sockets.
      if (!this.acceptsInput) return;
      if (!mayHold)
        return this.#refuse(CLOSE.TRY_AGAIN_LATER, { kind: 'limit', reason: 'sent too much while paused' });
      this.#hold(bytes.subarray(start, end));
      this.#handler!.onHeld?.(this.#heldBytes);
    }
  }

  #mayHold(bytes: number): boolean {
    const held = this.#heldBytes;
    if (this.owner.mayHold(held, bytes)) return true;
    return held + bytes <= (this.#handler!.burstBytesMax ?? 0) && this.owner.hasMemoryFor(held, bytes);
  }

  /** The handler looks at `isNearlyFull` only once a second, and a fast client fills the rest sooner. */
  #makeRoom(bytes: number): void {
    if (this.owner.mayHold(this.#heldBytes, bytes)) return;
    if (this.#paused) this.#handler!.onInputFull?.();
    this.deliverHeld();
  }

  /** Checks whether the kernel has taken all output, and then reports the drain or completes a pending `end`. */
  protected drained(): void {
    if (!this.#isUsable || this.bufferedBytes() > 0) return;
    if (this.#state === 'flushing') this.#closeFrame(CLOSE.NORMAL, '');
    if (this.#state !== 'open' || !this.#drainAwaited) return;
    this.#drainAwaited = false;
    this.#handler!.onDrain();
  }

  /**
   * Handles the socket's close. For a paused socket `onClose` is delayed by up to `endTimeoutMs`. This mirrors TCP, where
   * a paused socket does not see the close until it has handled the earlier input. `last` is input that was not
   * delivered yet.
   */
  protected closed(last?: Buffer): void {
    this.slices?.release();
    const wasClosing = this.#state === 'closing';
    const byClient = !this.#isEnding && !this.owner.destroying;
    this.#state = byClient ? 'idle' : 'closed';
    clearInterval(this.#pingTimer);
    clearTimeout(this.#timer);
    this.#timer = undefined;
    if (byClient && last !== undefined) {
      if (!this.#paused && this.#held === undefined) this.#handler!.onData(last, 0, last.length);
      else this.#hold(last);
    }
    if (byClient && (this.#paused || this.#held !== undefined)) {
      this.#state = 'closeHeld';
      this.owner.closeHeld.add(this);
      this.#timer = setTimeout(onHeldTimeout, this.owner.endTimeoutMs, this);
      return;
    }
    this.#state = 'closed';
    this.#releaseHeld();
    if (wasClosing || this.owner.destroying) setImmediate(onClosedDue, this);
    else this.notifyClosed();
  }

  notifyClosed(): void {
    this.owner.forget(this);
    this.#handler?.onClose(this.cause);
    this.owner.settle();
  }

  deliverHeld(): void {
    this.#deliveryDue = false;
    while (this.#held?.length && !this.#paused && !this.#isEnding) {
      const chunk = this.#held.shift()!;
      this.#countHeld(-chunk.length);
      this.#handler!.onData(chunk, 0, chunk.length);
    }
    if (this.#isEnding) return;
    if (this.#held?.length === 0) this.#held = undefined;
    if (this.#held === undefined && this.#state === 'closeHeld' && !this.#paused) this.#dropClose();
  }

  /** Ends the wait for `resume` after the client has closed. */
  #dropClose(): void {
    this.#state = 'closeReleased';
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
    this.#held ??= new Fifo();
    this.#held.push(chunk);
    this.#countHeld(chunk.length);
  }

  #countHeld(bytes: number): void {
    const { heldBytesMax } = this.owner.options;
    const before = Math.min(this.#heldBytes, heldBytesMax);
    this.#heldBytes += bytes;
    this.owner.heldBytes += Math.min(this.#heldBytes, heldBytesMax) - before;
  }

  #releaseHeld(): void {
    this.#countHeld(-this.#heldBytes);
    this.#held = undefined;
  }

  #refuse(code: number, cause: CloseCause & { readonly reason: string }): void {
    this.cause ??= cause;
    this.#closeFrame(code, cause.reason);
  }

  #closeFrame(code: number, reason: string): void {
    this.#state = 'closing';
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
