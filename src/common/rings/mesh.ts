import { assert } from '../base/assert.js';
import { type Discarded, Port } from './port.js';
import { createRing, RING_HEADER_BYTES } from './ring.js';
import {
  AWAKE,
  BELL_STRIDE,
  type Bell,
  CALLERS,
  FRAME_BYTES_MAX,
  type LinkMemory,
  MESH_BYTES_MAX,
  type MeshPart,
  type PeerFrameHandler,
  POLL_BYTES_MAX,
  POLL_FRAMES_MAX,
  RING_BYTES,
  RING_BYTES_MIN,
  type RingMemory,
  RUNG,
  SLEEPING,
} from './rings.js';

/**
 * All ports of one thread, and its bell. A turn of the thread is `poll`, its own work, `flush`; a thread that has
 * nothing to do calls `sleep` and goes back to its event loop, and is called by `onWake`.
 *
 * A set of peers is a mask of 32 bits. Peers whose numbers differ by a multiple of 32 share a bit.
 *
 * A mesh of n threads has n·(n-1) rings. `ringBytesFor` keeps their sum under `MESH_BYTES_MAX`.
 */

export interface MeshOptions {
  /** Most frames that one poll handles, over all ports. */
  readonly pollFramesMax?: number;
  /** Most ring bytes that one poll takes in, over all ports; the last frame of a port's share may go over. */
  readonly pollBytesMax?: number;
  /** Leave a peer's frames in its ring while the port to it is congested: for threads whose replies would pile up. */
  readonly holdCongested?: boolean;
  /** Leaves a peer's frames in its ring while it returns true. The code that ends the hold must call `wake` or poll. */
  readonly isHeld?: (peer: number) => boolean;
}

const NOTHING: Discarded = { outgoing: 0, incoming: 0 };
const ALL_PEERS = -1;

function bitOf(peer: number): number {
  return 1 << (peer & 31);
}

export class Mesh {
  readonly self: number;
  readonly shardCount: number;
  /** True if the last poll stopped at its budget, and left frames unread. */
  more = false;
  /** True if any port is congested, so the thread should stop reading its sources. It is read for each message. */
  congested = false;
  /** Called from the event loop when a peer's ring ended a sleep; poll soon. */
  onWake: (() => void) | undefined;
  /** Called when the port to `peer` is congested no longer: from `flush`, or because the port was removed. */
  onDrained: ((peer: number) => void) | undefined;
  /** How often this thread was woken, and how often it woke others. */
  wakes = 0;
  rings = 0;
  private readonly bells: Int32Array;
  private readonly bell: Bell;
  private readonly onFrame: PeerFrameHandler;
  private readonly pollFramesMax: number;
  private readonly pollBytesMax: number;
  private readonly holdCongested: boolean;
  private readonly isHeld: ((peer: number) => boolean) | undefined;
  private readonly byPeer: (Port | undefined)[];
  /** The ports that exist; replaced rather than changed, so that a handler may remove one. */
  private ports: readonly Port[] = [];
  /** The peers whose rings may hold frames, apart from those in the shared mask of callers. */
  private unread = ALL_PEERS;
  /** The peers that were sent frames since the last flush. */
  private unflushed = 0;
  private turn = 0;
  private asleep = false;
  /** True while a handler of frames or of drains may be running. */
  private isCallingBack = false;
  private closed = false;

  constructor(part: MeshPart, bell: Bell, onFrame: PeerFrameHandler, options: MeshOptions = {}) {
    this.self = part.self;
    this.shardCount = part.shardCount;
    this.bells = new Int32Array(part.bells);
    this.bell = bell;
    this.onFrame = onFrame;
    this.pollFramesMax = options.pollFramesMax ?? POLL_FRAMES_MAX;
    this.pollBytesMax = options.pollBytesMax ?? POLL_BYTES_MAX;
    this.holdCongested = options.holdCongested ?? false;
    this.isHeld = options.isHeld;
    assert(this.pollFramesMax >= 1 && this.pollBytesMax >= 1, 'a poll has a budget');
    this.byPeer = part.links.map((link, peer) => (link === null ? undefined : this.open(peer, link)));
    this.listPorts();
    Atomics.store(this.bells, this.self * BELL_STRIDE, AWAKE);
  }

  /** The port to `peer`, for its counters; undefined when there is none now. Do not keep it over a removal. */
  port(peer: number): Port | undefined {
    return this.byPeer[peer];
  }

  /** Sends a copy of a frame. Returns false, and sends nothing, if the peer does not exist now. */
  send(peer: number, bytes: Uint8Array, start: number, end: number): boolean {
    const port = this.byPeer[peer];
    if (port === undefined) return false;
    port.send(bytes, start, end);
    this.unflushed |= bitOf(peer);
    if (port.congested) this.congested = true;
    return true;
  }

  isPeerBehind(peer: number): boolean {
    return this.byPeer[peer]?.isPeerBehind === true;
  }

  /**
   * Handles received frames up to the budget, and returns their number. Each port gets an equal share, and unused shares go
   * to the other ports. `more` tells whether the budget was exhausted.
   */
  poll(): number {
    this.beginCallbacks();
    try {
      return this.pollPorts();
    } finally {
      this.isCallingBack = false;
    }
  }

  private beginCallbacks(): void {
    assert(!this.isCallingBack, 'frames and drains are handled only from the top of a turn');
    this.isCallingBack = true;
  }

  private pollPorts(): number {
    this.wake();
    const { byPeer, shardCount } = this;
    const count = this.ports.length;
    if (count === 0) return 0;
    const framesShare = Math.ceil(this.pollFramesMax / count);
    const bytesShare = Math.ceil(this.pollBytesMax / count);
    const first = (this.turn = (this.turn + 1) % shardCount);
    let framesLeft = this.pollFramesMax;
    let bytesLeft = this.pollBytesMax;
    let bytesBefore = -1;
    // The loop ends, because each pass takes at least 8 bytes off the budget or is the last.
    while (this.takeCallers() !== 0 && bytesLeft !== bytesBefore && framesLeft > 0 && bytesLeft > 0) {
      bytesBefore = bytesLeft;
      const { unread } = this;
      for (let i = 0; i < shardCount && framesLeft > 0 && bytesLeft > 0; i++) {
        const peer = first + i < shardCount ? first + i : first + i - shardCount;
        const port = (unread & bitOf(peer)) === 0 ? undefined : byPeer[peer];
        if (port === undefined) continue;
        const position = port.position;
        framesLeft -= port.drain(Math.min(framesShare, framesLeft), Math.min(bytesShare, bytesLeft));
        bytesLeft -= (port.position - position) | 0;
      }
      this.forgetRead();
    }
    this.more = this.hasWork();
    return this.pollFramesMax - framesLeft;
  }

  /** Moves the callers from the shared mask to `unread`, and returns that. */
  private takeCallers(): number {
    return (this.unread |= Atomics.exchange(this.bells, this.self * BELL_STRIDE + CALLERS, 0));
  }

  /** Removes the peers with empty rings from `unread`. */
  private forgetRead(): void {
    const { byPeer, unread } = this;
    this.unread = 0;
    for (let peer = 0; peer < byPeer.length; peer++)
      if ((unread & bitOf(peer)) !== 0 && byPeer[peer]?.isUnread) this.unread |= bitOf(peer);
  }

  /** Returns whether a peer in `unread` has frames that are not held, or a backlog can go on. */
  private hasWork(): boolean {
    const { byPeer } = this;
    const peers = this.congested ? ALL_PEERS : this.unread;
    for (let peer = 0; peers !== 0 && peer < byPeer.length; peer++)
      if ((peers & bitOf(peer)) !== 0 && byPeer[peer]?.waits) return true;
    return false;
  }

  /** Publishes all that was sent since the last flush, continues backlogs, and wakes the peers that sleep. */
  flush(): void {
    if (this.congested) this.continueBacklogs();
    const { byPeer, unflushed } = this;
    if (unflushed === 0) return;
    this.unflushed = 0;
    for (let peer = 0; peer < byPeer.length; peer++)
      if ((unflushed & bitOf(peer)) !== 0) byPeer[peer]?.commit();
  }

  private continueBacklogs(): void {
    this.beginCallbacks();
    try {
      for (const port of this.ports) {
        port.moveBacklog();
        port.reportDrain();
      }
    } finally {
      this.isCallingBack = false;
    }
    this.unflushed = ALL_PEERS;
  }

  /** Publishes the frames for one peer. It calls nothing back, so it may be used while a message is handled. */
  publish(peer: number): void {
    this.byPeer[peer]?.moveBacklog();
    this.byPeer[peer]?.commit();
  }

  /**
   * Flushes, and prepares the idle thread to return to its event loop. After true, `onWake` is called when a peer sends or
   * frees space for a backlog. False means that there is work already, so the caller must poll again.
   */
  sleep(): boolean {
    if (this.closed) return true;
    this.flush();
    this.asleep = true;
    Atomics.store(this.bells, this.self * BELL_STRIDE, SLEEPING);
    // The rings are checked after the word is set, because a peer that published earlier saw AWAKE and did not ring.
    this.takeCallers();
    if (!this.hasWork() && this.bell.arm(this.rung)) return true;
    this.wake();
    return false;
  }

  /** Marks this thread as awake, so that peers need not wake it. `poll` does so too. */
  wake(): void {
    if (!this.asleep) return;
    this.asleep = false;
    Atomics.store(this.bells, this.self * BELL_STRIDE, AWAKE);
  }

  /** Installs the link of a restarted peer. The frames that the old port still holds are discarded and counted. */
  replace(peer: number, link: LinkMemory): Discarded {
    assert(peer !== this.self && peer >= 0 && peer < this.shardCount, 'no such peer in this mesh');
    const old = this.byPeer[peer];
    this.byPeer[peer] = this.open(peer, link);
    // The new peer may have called before its link came.
    this.unread |= bitOf(peer);
    this.listPorts();
    return old?.close() ?? NOTHING;
  }

  /** Drops the port of a dead peer; sends to it return false until `replace`. */
  remove(peer: number): Discarded {
    const old = this.byPeer[peer];
    this.byPeer[peer] = undefined;
    this.listPorts();
    return old?.close() ?? NOTHING;
  }

  /** Closes the mesh in this thread, so that no frame is handled and no peer is woken afterwards. It does not flush. */
  close(): void {
    if (this.closed) return;
    this.closed = true;
    for (let peer = 0; peer < this.shardCount; peer++) this.remove(peer);
    this.wake();
    this.bell.close();
  }

  private readonly rung = (): void => {
    if (this.closed) return;
    this.wakes++;
    this.wake();
    this.onWake?.();
  };

  private readonly ring = (peer: number): void => {
    const { bells } = this;
    const at = peer * BELL_STRIDE;
    Atomics.or(bells, at + CALLERS, bitOf(this.self));
    if (Atomics.compareExchange(bells, at, SLEEPING, RUNG) !== SLEEPING) return;
    this.rings++;
    this.bell.ring(peer);
  };

  private open(peer: number, link: LinkMemory): Port {
    const { onFrame } = this;
    const port = new Port(peer, link, {
      holdCongested: this.holdCongested,
      isHeld: this.isHeld,
      ring: this.ring,
      onFrame: (bytes, start, end) => onFrame(peer, bytes, start, end),
    });
    port.onDrained = () => {
      this.congested = this.ports.some(({ congested }) => congested);
      this.onDrained?.(peer);
    };
    return port;
  }

  private listPorts(): void {
    this.ports = this.byPeer.filter(port => port !== undefined);
  }
}

/** The memory of a whole mesh, kept by main, which hands each thread its part. */
export class MeshMemory {
  readonly shardCount: number;
  private readonly ringBytes: (from: number, to: number) => number;
  private readonly frameBytesMax: number;
  private readonly bells: SharedArrayBuffer;
  /** The rings, indexed by writer and then by reader. */
  private readonly rings: (RingMemory | null)[][];

  constructor(shardCount: number, ringBytes: (from: number, to: number) => number, frameBytesMax: number) {
    assert(shardCount >= 1 && shardCount <= 1024, 'a mesh has 1 to 1024 threads');
    this.shardCount = shardCount;
    this.ringBytes = ringBytes;
    this.frameBytesMax = frameBytesMax;
    this.bells = new SharedArrayBuffer(shardCount * BELL_STRIDE * 4);
    this.rings = Array.from({ length: shardCount }, (_, from) =>
      Array.from({ length: shardCount }, (_, to) => (from === to ? null : this.ringFor(from, to))),
    );
  }

  /** Returns the part of the mesh that thread `self` needs. It can be passed in workerData. */
  part(self: number): MeshPart {
    const links = Array.from({ length: this.shardCount }, (_, peer) =>
      peer === self ? null : this.link(self, peer),
    );
    return { self, shardCount: this.shardCount, bells: this.bells, links };
  }

  /** Returns the rings between `self` and `peer`, for `replace` after `renew(peer)`. */
  link(self: number, peer: number): LinkMemory {
    const incoming = this.rings[peer]?.[self];
    const outgoing = this.rings[self]?.[peer];
    assert(incoming && outgoing, 'no such pair in this mesh');
    return { incoming, outgoing };
  }

  /** Makes fresh rings from and to a thread that has ended. */
  renew(thread: number): void {
    for (let peer = 0; peer < this.shardCount; peer++) {
      if (peer === thread) continue;
      this.rings[thread]![peer] = this.ringFor(thread, peer);
      this.rings[peer]![thread] = this.ringFor(peer, thread);
    }
    // The dead thread may have left its word SLEEPING, which would cause useless wake-ups.
    Atomics.store(new Int32Array(this.bells), thread * BELL_STRIDE, AWAKE);
  }

  private ringFor(from: number, to: number): RingMemory {
    return createRing(this.ringBytes(from, to), this.frameBytesMax);
  }
}

/** Returns the capacity of each ring in a mesh of `shardCount` threads: 1 MiB up to 23 threads, and 128 KiB for 64. */
export function ringBytesFor(shardCount: number, bytesMax = MESH_BYTES_MAX): number {
  const rings = shardCount * (shardCount - 1);
  let bytes = RING_BYTES;
  while (bytes > RING_BYTES_MIN && rings * (bytes + RING_HEADER_BYTES) > Math.min(bytesMax, MESH_BYTES_MAX))
    bytes /= 2;
  return bytes;
}

/**
 * Makes the rings and bells of `shardCount` threads. `ringBytes` is the capacity of each ring in bytes (a power
 * of two), or a function that gives it for a writer and a reader.
 */
export function createMesh(
  shardCount: number,
  ringBytes: number | ((from: number, to: number) => number) = ringBytesFor(shardCount),
  frameBytesMax = FRAME_BYTES_MAX,
): MeshMemory {
  const sizeOf = typeof ringBytes === 'number' ? () => ringBytes : ringBytes;
  return new MeshMemory(shardCount, sizeOf, frameBytesMax);
}
