import { assert } from '../base/assert.js';
import { Backlog } from './backlog.js';
import { RingReader, RingWriter } from './ring.js';
import { BEHIND_BYTES, type FrameHandler, type LinkMemory } from './rings.js';

export interface PortOptions {
  /** If true, the peer's frames are not read while the port to it is congested, so that responses cannot pile up. */
  readonly holdCongested?: boolean;
  /** Leaves the peer's frames in its ring while it returns true. The code that ends the hold must wake the thread. */
  readonly isHeld?: ((peer: number) => boolean) | undefined;
  /** Wakes the peer if it sleeps. It is called when the peer has frames to read, or space to write. */
  readonly ring: (peer: number) => void;
  /** Takes the frames that the peer sent. */
  readonly onFrame: FrameHandler;
}

/** The frames that were discarded when a port was closed. */
export interface Discarded {
  /**
   * The frames that were sent but had not reached the ring. Frames that the dead peer left unread in the ring are not
   * counted.
   */
  readonly outgoing: number;
  /** Frames that the peer published, or had begun, and that were not handled here. */
  readonly incoming: number;
}

/** The duplex link of this thread to one peer. See the head of rings.ts for what it promises. */
export class Port {
  readonly peer: number;
  /** Called when the backlog has become empty again; it may send. */
  onDrained: (() => void) | undefined;
  /**
   * True from the first frame that does not fit into the ring until `reportDrain`. The port's sources must not be read
   * meanwhile.
   */
  congested = false;
  /** Counters since the port was made. Bytes are those of the frames, without record headers. */
  framesOut = 0;
  bytesOut = 0;
  framesIn = 0;
  /** How often the ring was found full. */
  fullStalls = 0;
  private readonly writer: RingWriter;
  private readonly reader: RingReader;
  private readonly backlog = new Backlog();
  private readonly holdCongested: boolean;
  private readonly isHeld: ((peer: number) => boolean) | undefined;
  /** Wakes the peer if it sleeps. */
  private readonly ring: (peer: number) => void;
  private readonly onFrame: FrameHandler;
  private closed = false;

  constructor(peer: number, link: LinkMemory, options: PortOptions) {
    this.peer = peer;
    this.holdCongested = options.holdCongested ?? false;
    this.isHeld = options.isHeld;
    this.ring = options.ring;
    this.writer = new RingWriter(link.outgoing);
    this.reader = new RingReader(link.incoming, () => options.ring(peer));
    this.onFrame = (bytes, start, end) => {
      this.framesIn++;
      options.onFrame(bytes, start, end);
    };
  }

  /**
   * Sends a copy of a frame, which the peer sees after the next flush at the latest. If the ring is full, the frame joins
   * the backlog and `congested` is set. A frame above the ring's `frameBytesMax` fails an assertion.
   */
  send(bytes: Uint8Array, start: number, end: number): void {
    assert(!this.closed, 'send on a closed port: send through the mesh, which refuses by value');
    this.framesOut++;
    this.bytesOut += end - start;
    if (!this.congested) {
      const isTaken = this.writer.push(bytes, start, end);
      // Wake the reader early when the ring is filling, because the turn may be long.
      if (!isTaken || this.writer.isAhead) this.commit();
      if (isTaken) return;
      // @full
      this.fullStalls++;
      this.congested = true;
    }
    this.backlog.append(bytes, start, end);
    this.writer.announceBacklog(this.framesOut);
  }

  /** Publishes the frames in the ring, and wakes the peer if it sleeps. */
  commit(): void {
    if (this.writer.commit()) this.ring(this.peer);
  }

  /** Handles at most `framesMax` frames and about `bytesMax` bytes of the ring. Returns the number of frames. */
  drain(framesMax: number, bytesMax: number): number {
    if (this.held) return 0;
    return this.reader.drain(this.onFrame, framesMax, bytesMax);
  }

  /** True if there are frames to read or the backlog can continue. The thread must not sleep then. */
  get waits(): boolean {
    return (this.reader.waits && !this.held) || (this.congested && !this.writer.starving);
  }

  /** True if frames wait in the incoming ring, even if they are held. */
  get isUnread(): boolean {
    return this.reader.waits;
  }

  private get held(): boolean {
    return (this.holdCongested && this.congested) || this.isHeld?.(this.peer) === true;
  }

  /** Ring bytes taken in so far, mod 2^32. */
  get position(): number {
    return this.reader.position;
  }

  /** True if the peer has more than `BEHIND_BYTES` to read, or as much as its ring holds. */
  get isPeerBehind(): boolean {
    return this.congested || this.writer.isDeeperThan(BEHIND_BYTES);
  }

  /** Bytes on their way to the peer: in the ring and in the backlog. */
  get depthBytes(): number {
    return this.writer.depthBytes + this.backlog.depthBytes;
  }

  /** Bytes that the peer published and that were not handled yet. */
  get incomingBytes(): number {
    return this.reader.depthBytes;
  }

  /** Returns a function that tells whether all frames have been handled that the peer has published, or has in its backlog. */
  mark(): () => boolean {
    const { reader } = this;
    // Frames move from the backlog into the ring, so the backlog is looked at first.
    const frames = this.framesIn + reader.framesUntilBacklogEnd(this.framesIn);
    const end = reader.position + reader.depthBytes;
    // Positions wrap at 2^32.
    return () => this.closed || (this.framesIn >= frames && ((reader.position - end) | 0) >= 0);
  }

  /** Ends the port: nothing is handled or published any more. A congestion ends too, so `onDrained` is called. */
  close(): Discarded {
    this.closed = true;
    const incoming = this.reader.close();
    const outgoing = this.backlog.frames;
    if (this.congested) {
      this.congested = false;
      this.onDrained?.();
    }
    return { outgoing, incoming };
  }

  /** Moves what fits from the backlog to the ring. A `commit` must follow. */
  moveBacklog(): void {
    if (!this.congested) return;
    const { backlog, writer } = this;
    while (backlog.frames > 0) {
      if (!writer.push(backlog.bytes, backlog.start, backlog.end)) {
        this.fullStalls++;
        return;
      }
      backlog.shift();
    }
  }

  /** Ends the congestion if the backlog is empty. It calls `onDrained`, so a send must never lead here. */
  reportDrain(): void {
    if (!this.congested || this.backlog.frames > 0) return;
    this.writer.endBacklog();
    this.congested = false;
    this.onDrained?.();
  }
}
