import { ACK_BYTES, HEADER_BYTES, KIND, kindAt } from './frames.js';
import { type FrameSink, Incoming } from './incoming.js';
import { Outgoing } from './outgoing.js';

/** After this many unacknowledged bytes have arrived, an ACK is sent without waiting for outgoing data. */
const UNACKNOWLEDGED_BYTES_MAX = 128 * 1024; // @tiny 256 1024
/** A tick acknowledges this many bytes. Fewer cannot congest a link, and are not worth waking the other thread. */
const UNACKNOWLEDGED_BYTES_MIN = 4096; // @tiny 64 256
/** A link is given up above this many pending bytes besides its largest frame. Only a user that ignores `congested` gets there. */
const BACKLOG_BYTES_MAX = 256 * 1024 * 1024;
/** A heartbeat is sent after this many ticks without a write. */
const HEARTBEAT_TICKS = 5;
/** A connected peer may be pushing back on purpose, so it has this many times as long to make progress. */
const CONNECTED_FACTOR = 3;
/** Only whole frames are acknowledged, so a large one gets the time that it takes at about 1 Mbit/s. */
const BYTES_PER_TICK_MIN = 12_500;

export const NO_PARTS: readonly Uint8Array[] = [];

/** A byte stream to and from one remote thread. `io/` and the simulator implement it. */
export interface LinkStream {
  /**
   * Writes all bytes in order. They stay unchanged until the other end has them. Returns false if the kernel has not
   * accepted them yet, and `onDrain` then follows.
   */
  write(bytes: Buffer): boolean;
  /** Nothing is read until `resume`. */
  pause(): void;
  resume(): void;
  /** Closes at once; nothing is called any more. */
  destroy(): void;
}

/** The events that a link reports to its owner. */
export interface LinkOwner {
  onFrame(link: Link, bytes: Buffer, start: number, end: number): void;
  /** The link is below its limit again. */
  onDrained(link: Link): void;
  /** The link has something to write. */
  onDirty(link: Link): void;
}

/**
 * One end of a link: two numbered streams of frames that continue across connections.
 *
 * Acknowledgements are frames of the stream. They are cumulative, so resending them is harmless, and a turn's frames
 * and its acknowledgement make one write. An acknowledgement goes out with the next write, after
 * {@link UNACKNOWLEDGED_BYTES_MAX}, or at the next tick after {@link UNACKNOWLEDGED_BYTES_MIN}. The same frame is the heartbeat of an idle
 * link.
 */
export class Link implements FrameSink {
  /** The number by which the user addresses the other end. */
  readonly peer: number;
  /** The random incarnation of this end, by which the other end recognizes a restart. */
  readonly incarnation: number;
  /** The incarnation of the other end, or 0 before the first connection. */
  otherIncarnation = 0;
  frameVersion: number;
  /** The link is `congested` above this many unacknowledged bytes. */
  bytesMax: number;
  congested = false;
  isDirty = false;
  /** The backlog exceeded BACKLOG_BYTES_MAX, so the owner must give up the link. */
  isOverfull = false;
  readonly outgoing = new Outgoing();
  readonly incoming = new Incoming();
  connection: LinkStream | null = null;
  /** The ticks since the present connection last received bytes. */
  silentTicks = 0;
  /** Ticks in which it was congested and nothing was acknowledged. */
  stuckTicks = 0;
  /** The ticks since the link became congested. */
  congestedTicks = 0;
  /** Ticks since anything was acknowledged. Heartbeats are acknowledged too, so this stays low on an idle link. */
  unacknowledgedTicks = 0;
  /** The id of the last frame among all links of the thread, for `extend`. It is 0 if the last frame is an ACK. */
  lastFrame = 0;
  private readonly owner: LinkOwner;
  private isBlocked = false;
  private isHeld = false;
  private unacknowledgedBytes = 0;
  private largestBytes = 0;
  private quietTicks = 0;
  private stuckAt = 0;
  private acknowledgedAtTick = 0;
  private readonly ack = Buffer.alloc(8);

  constructor(owner: LinkOwner, peer: number, incarnation: number, frameVersion: number, bytesMax: number) {
    this.owner = owner;
    this.peer = peer;
    this.incarnation = incarnation;
    this.frameVersion = frameVersion;
    this.bytesMax = bytesMax;
  }

  // -- the user's frames -------------------------------------------------------------------------------------

  /** Appends a frame, which may continue in `parts`, and returns its length. */
  send(bytes: Uint8Array, start: number, end: number, parts = NO_PARTS): number {
    const { outgoing } = this;
    let length = end - start;
    for (const part of parts) length += part.length;
    if (outgoing.pendingBytes > BACKLOG_BYTES_MAX + this.largestBytes) this.isOverfull = true;
    if (this.isOverfull) return length;
    if (length > this.largestBytes) this.largestBytes = length;
    outgoing.append(KIND.DATA, this.frameVersion, bytes, start, end, length);
    for (const part of parts) outgoing.extend(part, 0, part.length);
    this.checkCongested();
    if (!this.isDirty) this.owner.onDirty(this);
    return length;
  }

  /** Appends to the last frame, if that is still `frame` and none of it has been written. */
  extend(frame: number, bytes: Uint8Array, start: number, end: number): boolean {
    if (frame !== this.lastFrame || !this.outgoing.extend(bytes, start, end)) return false;
    this.checkCongested();
    return true;
  }

  get excessBytes(): number {
    return Math.max(0, this.outgoing.pendingBytes - this.bytesMax);
  }

  private checkCongested(): void {
    const { outgoing } = this;
    if (this.congested || outgoing.pendingBytes <= this.bytesMax) return;
    // @full
    this.congested = true;
    this.stuckTicks = 0;
    this.stuckAt = outgoing.acknowledged;
  }

  /** Writes the pending frames and acknowledgement. Called at the end of the turn. */
  flush(): void {
    const { connection, outgoing } = this;
    if (connection === null || this.isBlocked) return;
    if (
      this.unacknowledgedBytes > 0 &&
      (outgoing.written < outgoing.end || this.unacknowledgedBytes >= UNACKNOWLEDGED_BYTES_MAX)
    )
      this.appendAck();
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
    this.outgoing.append(KIND.ACK, this.frameVersion, ack, 0, ack.length);
    this.lastFrame = this.unacknowledgedBytes = 0;
  }

  // -- connections -------------------------------------------------------------------------------------------

  /**
   * Continues on a connection whose greeting is complete. The other end has received this end's stream up to `taken`.
   * Its own stream resumes at `announced`, the position that this end gave in the greeting.
   */
  attach(connection: LinkStream, taken: number, announced: number): void {
    this.connection?.destroy();
    this.connection = connection;
    this.isBlocked = false;
    this.silentTicks = this.quietTicks = 0;
    this.outgoing.rewind(taken);
    if (this.outgoing.end === 0) this.unacknowledgedTicks = 0;
    this.incoming.begin(announced);
    if (this.isHeld) connection.pause();
    this.checkDrained();
    if (!this.isDirty) this.owner.onDirty(this);
  }

  /** Forgets a connection that has closed. */
  detach(): void {
    this.connection = null;
  }

  /** Handles received bytes. Returns false if they are invalid and the connection must be closed. */
  receive(bytes: Buffer, start: number, end: number): boolean {
    this.silentTicks = 0;
    return this.incoming.receive(bytes, start, end, this);
  }

  onFrame(bytes: Buffer, start: number, end: number): boolean {
    this.unacknowledgedBytes += end - start;
    if (kindAt(bytes, start) === KIND.ACK) {
      if (end - start < ACK_BYTES) return false;
      const at = start + HEADER_BYTES;
      const position = bytes.readUInt32LE(at) + bytes.readUInt32LE(at + 4) * 0x1_0000_0000;
      if (!this.outgoing.acknowledge(position)) return false;
      this.checkDrained();
    } else {
      this.owner.onFrame(this, bytes, start + HEADER_BYTES, end);
    }
    if (this.unacknowledgedBytes >= UNACKNOWLEDGED_BYTES_MAX && !this.isDirty) this.owner.onDirty(this);
    return this.connection !== null;
  }

  private checkDrained(): void {
    if (!this.congested || this.outgoing.pendingBytes * 2 > this.bytesMax) return;
    this.congested = false;
    this.stuckTicks = this.congestedTicks = 0;
    this.owner.onDrained(this);
  }

  /** The kernel has taken what was written. */
  onDrain(): void {
    this.isBlocked = false;
    if (!this.isDirty) this.owner.onDirty(this);
  }

  /** Stops reading. Frames that have already been read are still delivered. */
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

  /** Advances the timers by one tick. Ticks are counted, not measured, so a stall of this thread causes no time-out. */
  tick(): void {
    const { acknowledged } = this.outgoing;
    this.unacknowledgedTicks = acknowledged === this.acknowledgedAtTick ? this.unacknowledgedTicks + 1 : 0;
    this.acknowledgedAtTick = acknowledged;
    if (this.congested) {
      this.congestedTicks++;
      if (acknowledged === this.stuckAt) this.stuckTicks++;
      else this.stuckTicks = 0;
      this.stuckAt = acknowledged;
    }
    if (this.connection === null) return;
    if (!this.isHeld) this.silentTicks++;
    if (this.unacknowledgedBytes >= UNACKNOWLEDGED_BYTES_MIN || ++this.quietTicks >= HEARTBEAT_TICKS) {
      this.quietTicks = 0;
      this.appendAck();
      if (!this.isDirty) this.owner.onDirty(this);
    } else if (this.outgoing.pendingBytes === 0) this.outgoing.releaseIfIdle();
  }

  /** Returns whether the link has made no progress for too long. `ticksMax` applies while it has no connection. */
  isStalled(ticksMax: number): boolean {
    if (this.connection === null) return this.unacknowledgedTicks > ticksMax;
    const frameTicks = Math.min(this.largestBytes, this.outgoing.pendingBytes) / BYTES_PER_TICK_MIN;
    return this.unacknowledgedTicks > ticksMax * CONNECTED_FACTOR + frameTicks;
  }

  /** Closes the connection. The opener will make a new one. */
  disconnect(): void {
    this.connection?.destroy();
    this.connection = null;
  }

  close(): void {
    this.disconnect();
    this.outgoing.close();
  }
}
