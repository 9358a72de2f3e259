import { ACK_BYTES, HEADER_BYTES, KIND, kindAt } from './frames.js';
import { type FrameSink, Incoming } from './incoming.js';
import { Outgoing, type SlabPool } from './outgoing.js';

/** Bytes that came and were not acknowledged, after which it is done without waiting for something to send. */
const OWED_BYTES_MAX = 128 * 1024;
/** Nobody goes on so far against `congested`; one frame may go over it. Bytes. */
const BACKLOG_BYTES_MAX = 256 * 1024 * 1024;
/** Ticks without a write, after which the other end is told that this one lives. */
const BEAT_TICKS = 5;

/** Bytes to one other thread and from it; made by `io/`, or by a simulator. */
export interface Connection {
  /**
   * Takes all bytes, in order; they do not change until the other end has them. False: the kernel has not taken them
   * yet, and `onDrain` will be called.
   */
  write(bytes: Buffer): boolean;
  /** Nothing is read until `resume`. */
  pause(): void;
  resume(): void;
  /** Closes at once; nothing is called any more. */
  destroy(): void;
}

/** Whose link it is. */
export interface LinkOwner {
  readonly pool: SlabPool;
  onFrame(link: Link, bytes: Buffer, start: number, end: number): void;
  /** It is below its limit again. */
  onDrained(link: Link): void;
  /** It has something to write. */
  onDirty(link: Link): void;
}

/**
 * One end of a link: two numbered streams of frames, which go on from connection to connection.
 *
 * Acknowledgements are frames of the stream themselves: they are cumulative, so sent again they say nothing wrong, and a
 * turn's frames and acknowledgement are one write. They go with the next write, or after {@link OWED_BYTES_MAX}, or at the
 * next tick. The same frame is the beat of a link that has nothing to say.
 */
export class Link implements FrameSink {
  /** The user's name for the other end. */
  readonly peer: number;
  /** Which life of this end; random, so that the other end knows a successor. */
  readonly incarnation: number;
  /** The life of the other end that this link is with; 0 before there was a connection. */
  otherIncarnation = 0;
  level: number;
  /** Unacknowledged bytes from which on it is `congested`. */
  bytesMax: number;
  congested = false;
  isDirty = false;
  /** Its user went on and on: the owner gives it up. */
  isOverfull = false;
  readonly outgoing: Outgoing;
  readonly incoming = new Incoming();
  connection: Connection | null = null;
  /** Ticks since something came by the present connection. */
  silentTicks = 0;
  /** Ticks in which it was congested and nothing was acknowledged. */
  stuckTicks = 0;
  framesIn = 0;
  framesOut = 0;
  /** Names the last frame among those of all links, for whoever wants to lengthen it; 0 when it is none of the user's. */
  lastFrame = 0;
  private readonly owner: LinkOwner;
  private isBlocked = false;
  private isHeld = false;
  private owed = 0;
  private owesData = false;
  private quietTicks = 0;
  private stuckAt = 0;
  private readonly ack = Buffer.alloc(8);

  constructor(owner: LinkOwner, peer: number, incarnation: number, level: number, bytesMax: number) {
    this.owner = owner;
    this.peer = peer;
    this.incarnation = incarnation;
    this.level = level;
    this.bytesMax = bytesMax;
    this.outgoing = new Outgoing(owner.pool);
  }

  // -- the user's frames -------------------------------------------------------------------------------------

  send(bytes: Uint8Array, start: number, end: number): void {
    const { outgoing } = this;
    if (outgoing.pendingBytes > BACKLOG_BYTES_MAX) this.isOverfull = true;
    if (this.isOverfull) return;
    outgoing.append(KIND.DATA, this.level, bytes, start, end);
    this.framesOut++;
    this.press();
    if (!this.isDirty) this.owner.onDirty(this);
  }

  /** Lengthens the last frame, if it is still `frame` and nothing of it is under way. */
  extend(frame: number, bytes: Uint8Array, start: number, end: number): boolean {
    if (frame !== this.lastFrame || !this.outgoing.extend(bytes, start, end)) return false;
    this.press();
    return true;
  }

  private press(): void {
    const { outgoing } = this;
    if (this.congested || outgoing.pendingBytes <= this.bytesMax) return;
    this.congested = true;
    this.stuckTicks = 0;
    this.stuckAt = outgoing.acknowledged;
  }

  /** The turn's end. */
  flush(): void {
    const { connection, outgoing } = this;
    if (connection === null || this.isBlocked) return;
    if (this.owed > 0 && (outgoing.written < outgoing.end || this.owed >= OWED_BYTES_MAX)) this.appendAck();
    for (let bytes = outgoing.nextWrite(); bytes !== undefined; bytes = outgoing.nextWrite()) {
      this.quietTicks = 0;
      if (connection.write(bytes)) continue;
      this.isBlocked = true;
      return;
    }
  }

  private appendAck(): void {
    const { ack } = this;
    const { received } = this.incoming;
    ack.writeUInt32LE(received % 0x1_0000_0000, 0);
    ack.writeUInt32LE(Math.floor(received / 0x1_0000_0000), 4);
    this.outgoing.append(KIND.ACK, this.level, ack, 0, ack.length);
    this.lastFrame = this.owed = 0;
    this.owesData = false;
  }

  // -- connections -------------------------------------------------------------------------------------------

  /**
   * Goes on with a connection whose greeting is done. `taken` is how far the other end has taken this one's stream; the
   * other's comes from `announced` on, which is what this end said in the greeting.
   */
  attach(connection: Connection, taken: number, announced: number): void {
    this.connection?.destroy();
    this.connection = connection;
    this.isBlocked = false;
    this.silentTicks = this.quietTicks = 0;
    this.outgoing.rewind(taken);
    this.incoming.begin(announced);
    if (this.isHeld) connection.pause();
    this.relieve();
    if (!this.isDirty) this.owner.onDirty(this);
  }

  /** Its connection is closed. */
  detach(): void {
    this.connection = null;
  }

  /** False: the bytes cannot be those of the other end, so the connection is of no use. */
  receive(bytes: Buffer, start: number, end: number): boolean {
    this.silentTicks = 0;
    return this.incoming.receive(bytes, start, end, this);
  }

  onFrame(bytes: Buffer, start: number, end: number): boolean {
    this.owed += end - start;
    if (kindAt(bytes, start) === KIND.ACK) {
      if (end - start < ACK_BYTES) return false;
      const at = start + HEADER_BYTES;
      const position = bytes.readUInt32LE(at) + bytes.readUInt32LE(at + 4) * 0x1_0000_0000;
      if (!this.outgoing.acknowledge(position)) return false;
      this.relieve();
    } else {
      this.framesIn++;
      this.owesData = true;
      this.owner.onFrame(this, bytes, start + HEADER_BYTES, end);
    }
    if (this.owed >= OWED_BYTES_MAX && !this.isDirty) this.owner.onDirty(this);
    return this.connection !== null;
  }

  private relieve(): void {
    if (!this.congested || this.outgoing.pendingBytes * 2 > this.bytesMax) return;
    this.congested = false;
    this.stuckTicks = 0;
    this.owner.onDrained(this);
  }

  /** The kernel has taken what was written. */
  onDrain(): void {
    this.isBlocked = false;
    if (!this.isDirty) this.owner.onDirty(this);
  }

  /** Reads nothing more for now; what has been read already still comes. */
  hold(): void {
    this.isHeld = true;
    this.connection?.pause();
  }

  release(): void {
    this.isHeld = false;
    this.silentTicks = 0;
    this.connection?.resume();
  }

  // -- time --------------------------------------------------------------------------------------------------

  /** Ticks are counted, not measured: those that this thread missed while it stood still count for nobody. */
  tick(): void {
    if (this.congested) {
      const { acknowledged } = this.outgoing;
      if (acknowledged === this.stuckAt) this.stuckTicks++;
      else this.stuckTicks = 0;
      this.stuckAt = acknowledged;
    }
    if (this.connection === null) return;
    if (!this.isHeld) this.silentTicks++;
    if (this.owesData || ++this.quietTicks >= BEAT_TICKS) {
      this.quietTicks = 0;
      this.appendAck();
      if (!this.isDirty) this.owner.onDirty(this);
    } else if (this.outgoing.pendingBytes === 0) this.outgoing.rest();
  }

  /** Gives up its connection; the opener makes another. */
  cut(): void {
    this.connection?.destroy();
    this.connection = null;
  }

  close(): void {
    this.cut();
    this.outgoing.close();
  }
}
