/**
 * A WebSocket over a socket of TCP or TLS, whose handler it is. It unmasks the input where it lies, and puts each write
 * into one frame. Pauses, pending output and the time limit of the close are those of the socket below.
 */
import { NO_BYTES } from '../../../../common/base/bytes.js';
import { CONNECTION_ERROR, reasonForError } from '../../../../common/base/connection-error.js';
import { viewOf } from '../../../../common/base/word-copy.js';
import type { ReceiveMemory } from '../../receive-memory.js';
import type {
  Accept,
  ClientCertificate,
  ClientSocket,
  CloseCause,
  SocketHandler,
  SocketQueues,
  SocketTable,
} from '../../transport.js';
import type { WsListenOptions } from './ws.js';
import { closePayload, FRAME, writeFrame, writeFrames, writeParts } from './ws-frame-writer.js';
import { CLOSE, type ControlSink, FrameReader, type FramesEnd, oversizeReason } from './ws-frames.js';
import { Receipts } from './ws-receipts.js';
import { SinglePackets } from './ws-single-packets.js';

/** A client that leaves this many pongs unread gets no further ones. */
const UNWRITTEN_PONGS_MAX = 256;
const CLOSED_ABNORMALLY: CloseCause = { kind: 'error', code: 'WS_CLOSED_ABNORMALLY' };

/** Takes a connection's events until its upgrade. */
export interface RequestReader extends Pick<SocketHandler, 'memory'> {
  onRequestBytes(bytes: Buffer): void;
  onClose(): void;
}

/** The facts about a client that its handshake has shown. */
export interface UpgradedClient {
  /** The address that a proxy has named. */
  readonly address: string | undefined;
  /** The fixed size of its TLS records, if it has one. */
  readonly recordBytes: number | undefined;
  readonly needsSinglePackets: boolean;
  readonly failsAtPing: boolean;
}

export class FramedSocket implements ClientSocket, SocketHandler, ControlSink {
  readonly #socket: ClientSocket;
  readonly #options: WsListenOptions;
  readonly #frames: FrameReader;
  /** Undefined after the upgrade. */
  #request: RequestReader | undefined;
  #handler: SocketHandler | undefined = undefined;
  #forwardedAddress: string | undefined = undefined;
  /** Undefined if packets may share a message. */
  #singlePackets: SinglePackets | undefined = undefined;
  /** True while the last frame that was sent has left its message unfinished. */
  #isInMessage = false;
  #failsAtPing = false;
  #receipts: Receipts | undefined = undefined;
  /** False before the upgrade, after a close frame of this side, and once the socket is closed. */
  #mayWrite = false;
  /** True once the handler has ended the socket. Later errors only follow from that. */
  #isEnded = false;
  #isPaused = false;
  #isDrainAwaited = false;
  /** The input that came together with the request, while the handler does not take it. */
  #early: Buffer | undefined = undefined;
  #unwrittenPongs = 0;
  /** The last value of `arrivedBytes`, and the bytes of the socket that it leaves out. */
  #reportedBytes = 0;
  #ignoredBytes = 0;
  #pingTimer: NodeJS.Timeout | undefined = undefined;

  constructor(socket: ClientSocket, options: WsListenOptions, request: RequestReader) {
    this.#socket = socket;
    this.#options = options;
    this.#request = request;
    this.#frames = new FrameReader(options.messageBytesMax);
  }

  /** Passes the upgraded connection to the acceptor. `rest` is the input behind its request. */
  start(client: UpgradedClient, accept: Accept, rest: Buffer): void {
    const { pingMs = 0 } = this.#options;
    this.#request = undefined;
    this.#forwardedAddress = client.address;
    this.#failsAtPing = client.failsAtPing;
    if (client.needsSinglePackets) this.#singlePackets = new SinglePackets();
    if (this.sliceBytes !== undefined) this.#socket.slices?.beginFrames(client.recordBytes);
    if (pingMs > 0) this.#pingTimer = setInterval(onPingDue, pingMs, this);
    this.#mayWrite = true;
    this.#handler = accept(this);
    if (rest.length === 0) return;
    this.#early = rest;
    this.#socket.pause();
    setImmediate(onResumeDue, this);
  }

  // -- called by the connection ----------------------------------------------------------------------------------

  get transport(): 'ws' | 'wss' {
    return this.#options.tls === undefined ? 'ws' : 'wss';
  }

  get remoteAddress(): string {
    return this.#forwardedAddress ?? this.#socket.remoteAddress;
  }

  get remotePort(): number {
    return this.#forwardedAddress === undefined ? this.#socket.remotePort : 0;
  }

  get certificate(): ClientCertificate | undefined {
    return this.#socket.certificate;
  }

  get admitted(): boolean {
    return this.#socket.admitted;
  }

  get pendingBytes(): number {
    return this.#socket.pendingBytes;
  }

  get sliceBytes(): number | undefined {
    return this.#socket.sliceBytes;
  }

  get holdsClose(): boolean {
    return this.#socket.holdsClose === true;
  }

  get arrivedBytes(): number | undefined {
    const { arrivedBytes } = this.#socket;
    return arrivedBytes === undefined ? undefined : (this.#reportedBytes = arrivedBytes - this.#ignoredBytes);
  }

  probe(seconds: number): void {
    this.#socket.probe?.(seconds);
  }

  queuesIn(sockets: SocketTable): SocketQueues | undefined {
    return this.#socket.queuesIn?.(sockets);
  }

  followDelivery(): void {
    if (this.#failsAtPing) return;
    this.#receipts ??= new Receipts(
      this.#handler!,
      data => this.#mayWrite && writeFrame(this.#socket, FRAME.PING, data),
    );
  }

  undeliveredBytes(): number {
    // The pongs of a paused socket may be unread.
    const unconfirmedBytes = this.#isPaused ? 0 : (this.#receipts?.measure() ?? 0);
    return Math.max(this.#socket.undeliveredBytes?.() ?? 0, unconfirmedBytes - this.pendingBytes);
  }

  write(bytes: Buffer): number {
    if (!this.#mayWrite || bytes.length === 0) return this.#awaitDrain(this.pendingBytes);
    const socket = this.#socket;
    if (socket.sliceBytes !== undefined) socket.slices!.notePackets(bytes);
    const single = this.#singlePackets;
    const pendingBytes = single ? this.#writeSingly(bytes, single) : writeFrame(socket, FRAME.BINARY, bytes);
    this.#receipts?.onWritten(bytes.length);
    return this.#awaitDrain(pendingBytes);
  }

  writev(parts: Buffer[]): number {
    if (!this.#mayWrite) return this.#awaitDrain(this.pendingBytes);
    if (this.#singlePackets !== undefined) return this.write(Buffer.concat(parts));
    const pendingBytes = writeParts(this.#socket, FRAME.BINARY, parts);
    this.#receipts?.onWritten(parts.reduce((sum, { length }) => sum + length, 0));
    return this.#awaitDrain(pendingBytes);
  }

  #awaitDrain(pendingBytes: number): number {
    if (pendingBytes > 0) this.#isDrainAwaited = true;
    return pendingBytes;
  }

  /**
   * With `onePacketPerMessage`, a packet that takes several writes becomes several frames of one message. Other clients
   * get several messages, because some small libraries cannot join frames.
   */
  #writeSingly(bytes: Buffer, single: SinglePackets): number {
    for (const { messages, endsPacket } of single.split(bytes, this.sliceBytes)) {
      const continues = this.#isInMessage;
      this.#isInMessage = !endsPacket && this.#options.onePacketPerMessage === true;
      writeFrames(this.#socket, messages, continues, !this.#isInMessage);
    }
    return this.pendingBytes;
  }

  pause(): void {
    this.#isPaused = true;
    this.#socket.pause();
  }

  resume(): void {
    if (!this.#isPaused) return;
    this.#isPaused = false;
    if (this.#early === undefined && this.#frames.end === undefined) this.#socket.resume();
    else setImmediate(onResumeDue, this);
  }

  /** Passes on the input or the close that has waited for the end of a pause. */
  resumeDue(): void {
    const early = this.#early;
    if (this.#isPaused || this.#isEnded) return;
    this.#early = undefined;
    if (early !== undefined) this.onData(early, 0, early.length, false);
    if (this.#isPaused) return;
    if (this.#frames.end === undefined) this.#socket.resume();
    else this.#socket.end();
  }

  end(): void {
    this.#isEnded = true;
    this.#writeClose(CLOSE.NORMAL);
    // The client's FIN is always awaited, because its close frame would otherwise cause a reset.
    this.#socket.end();
  }

  destroy(): void {
    this.#isEnded = true;
    this.#mayWrite = false;
    this.#socket.destroy();
  }

  reset(): void {
    if (this.#mayWrite) this.#socket.reset?.();
    this.destroy();
  }

  #writeClose(code: number | undefined, reason?: string): void {
    if (this.#mayWrite) writeFrame(this.#socket, FRAME.CLOSE, closePayload(code, reason));
    this.#mayWrite = false;
  }

  /** The client need not answer. A ping is left out while output waits, so pings neither pile up nor divide a packet. */
  ping(): void {
    if (!this.#mayWrite || this.pendingBytes > 0 || this.#handler!.hasUnwrittenOutput) return;
    writeFrame(this.#socket, this.#failsAtPing ? FRAME.BINARY : FRAME.PING, NO_BYTES);
  }

  // -- called by the socket below --------------------------------------------------------------------------------

  get memory(): ReceiveMemory {
    return (this.#handler ?? this.#request!).memory;
  }

  onData(bytes: Buffer, start: number, end: number, mayEndTurn = false): void {
    const handler = this.#handler;
    if (handler === undefined) return this.#request?.onRequestBytes(bytes.subarray(start, end));
    const { memory } = handler;
    const frames = this.#frames;
    const hasEnded = frames.end !== undefined;
    let payloadEnd = start;
    try {
      payloadEnd = frames.read(
        bytes,
        bytes === memory.bytes ? memory.words : viewOf(bytes),
        start,
        end,
        this,
      );
    } catch (error) {
      this.#options.onRejected?.(this.remoteAddress, this.remotePort, reasonForError(error));
      frames.end = { code: CLOSE.INTERNAL_ERROR, fault: CONNECTION_ERROR };
    }
    // Control frames begin no turn, at whose end their memory would become free.
    memory.shorten(bytes, end, payloadEnd);
    if (payloadEnd > start && !this.#isEnded) handler.onData(bytes, start, payloadEnd, mayEndTurn);
    if (frames.end !== undefined && !hasEnded) this.#answerEnd(frames.end);
  }

  /** Sends a close frame at once. As on TCP, a paused handler learns of the close only after it has resumed. */
  #answerEnd({ code, fault }: FramesEnd): void {
    const { onRejected, messageBytesMax } = this.#options;
    if (code === CLOSE.TOO_BIG && fault !== undefined && this.#mayWrite)
      onRejected?.(this.remoteAddress, undefined, oversizeReason(messageBytesMax));
    this.#writeClose(code, fault);
    if (!this.#isPaused) this.#socket.end();
  }

  onPong(data: Buffer): void {
    this.#receipts?.onPong(data);
    this.#ignoreControlFrame();
  }

  onPing(data: Buffer): void {
    this.#ignoreControlFrame();
    if (!this.#mayWrite || this.#unwrittenPongs === UNWRITTEN_PONGS_MAX) return;
    if (writeFrame(this.#socket, FRAME.PONG, data) > 0) this.#unwrittenPongs++;
  }

  /** Keeps a ping or pong out of `arrivedBytes`, because a proxy or library may send it for a client that is dead. */
  #ignoreControlFrame(): void {
    this.#ignoredBytes = (this.#socket.arrivedBytes ?? 0) - this.#reportedBytes;
  }

  onGathering(): void {}

  onHeld(bytes: number): void {
    this.#handler?.onHeld?.(bytes);
  }

  /** The drain is also reported after the client's close frame, because the handler's pause may last until then. */
  onDrain(): void {
    this.#unwrittenPongs = 0;
    if (!this.#isDrainAwaited || this.#isEnded) return;
    this.#isDrainAwaited = false;
    this.#handler!.onDrain();
  }

  onClose(cause: CloseCause | undefined): void {
    clearInterval(this.#pingTimer);
    const reported = this.#causeOf(cause);
    this.#mayWrite = false;
    this.#isEnded = true;
    this.#request?.onClose();
    this.#handler?.onClose(reported);
  }

  #causeOf(cause: CloseCause | undefined): CloseCause | undefined {
    const { end } = this.#frames;
    if (this.#isEnded) return cause?.kind === 'limit' ? cause : undefined;
    if (end === undefined) return cause ?? CLOSED_ABNORMALLY;
    return end.fault === undefined ? undefined : { kind: 'protocol', reason: end.fault };
  }
}

function onPingDue(socket: FramedSocket): void {
  socket.ping();
}

function onResumeDue(socket: FramedSocket): void {
  socket.resumeDue();
}
