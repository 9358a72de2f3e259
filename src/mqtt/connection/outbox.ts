import { NO_BYTES } from '../../base/bytes.js';
import { JoinArena, SMALL_BYTES_MAX } from './join-arena.js';
import { ReceiveMemory } from './receive-memory.js';
import type { Peer } from './transport.js';

/**
 * A range of bytes in a connection's output. The output of one turn is written once, at the end of the turn.
 *
 * A connection's output is a path in a tree: each node holds one extent and remembers its latest child. A thousand
 * subscribers of one topic walk the same path, so each append is two comparisons, and the bytes of the whole path are
 * joined once and shared by all of them. Adjacent extents of one buffer are merged, so messages that pass through
 * unchanged are never copied. An extent with a single writer grows in place. The tree lasts for one turn.
 *
 * The reason is that the kernel's send is the most expensive step, and a private queue per connection would cost an
 * allocation and a copy per message and subscriber.
 */
export class Extent {
  previous: Extent | null = null;
  buffer: Buffer = NO_BYTES;
  start = 0;
  end = 0;
  /** Bytes from the root to here. */
  total = 0;
  /** True if more than one writer's path includes this extent, which then must not grow. */
  shared = false;
  joined: Buffer | null = null;
  nextBuffer: Buffer | null = null;
  nextStart = 0;
  next: Extent | null = null;

  /** Lets go of all buffers, so that the object can be used again. */
  clear(): void {
    this.buffer = NO_BYTES;
    this.shared = false;
    this.previous = this.joined = this.nextBuffer = this.next = null;
  }
}

/**
 * The first extents of each turn are reused. Small turns then allocate nothing, and leave no references from old
 * connections to young objects, each of which the next collection would have to visit.
 */
const REUSED_EXTENTS = 32;

/** A turn ends early when it has this much input, and enough of it for an average write that is worth its system call. */
const TURN_BYTES = 256 * 1024;
const WRITE_BYTES = 2 * 1024;
/** If the extents of an output have this size on average, a write for each costs less than joining them. */
const LARGE_BYTES = 16 * 1024;

/** A connection's output. `peer` is null once the connection is closed, and appended bytes are then discarded. */
export interface Writer {
  peer: Peer | null;
  /** Output of this turn; null when there is none. */
  tail: Extent | null;
  /** True while the kernel has not taken all earlier writes. */
  readonly blocked: boolean;
  /** Called when a write left bytes waiting for the kernel. */
  onBlocked(pendingBytes: number): void;
  /** True if a sender waits for the output to drain. */
  readonly starved: boolean;
  /** Called when the kernel has taken a whole write while `starved` is set. */
  onWritable(): void;
}

export class Outbox {
  private readonly root = new Extent();
  private readonly reused = Array.from({ length: REUSED_EXTENTS }, () => new Extent());
  private reusedCount = 0;
  /** The first `dirtyCount` entries have output. Setting an array's length would cost a call into the engine. */
  private dirty: (Writer | null)[] = [];
  private dirtyCount = 0;
  private spare: (Writer | null)[] = [];
  private readonly schedule: () => void;
  private readonly arena = new JoinArena();
  /** Holds this turn's input, which most of the output refers to. */
  readonly received = new ReceiveMemory();
  /** Writes handed to the transports and bytes in them, since the start. */
  writes = 0;
  bytes = 0;

  /** `schedule` asks for `flush` at the end of the turn; it is called once per turn at most. */
  constructor(schedule: () => void) {
    this.schedule = schedule;
  }

  /** True if the output should be written now, while its bytes are in the CPU's cache and in memory that is reused. */
  get isDue(): boolean {
    const { turnBytes } = this.received;
    return turnBytes >= TURN_BYTES && turnBytes >= this.dirtyCount * WRITE_BYTES;
  }

  /** Appends bytes that will not change until written. */
  append(writer: Writer, buffer: Buffer, start: number, end: number): void {
    let tail = writer.tail;
    if (tail === null) {
      tail = this.root;
      if (this.dirtyCount === 0) this.schedule();
      this.dirty[this.dirtyCount++] = writer;
    }
    if (tail.nextBuffer === buffer && tail.nextStart === start && tail.next!.end === end) {
      writer.tail = tail.next;
      tail.next!.shared = true;
      return;
    }
    const grows = tail.buffer === buffer && tail.end === start && tail.previous !== null;
    if (grows && !tail.shared) {
      tail.total += end - start;
      tail.end = end;
      return;
    }
    const next = this.reusedCount < REUSED_EXTENTS ? this.reused[this.reusedCount++]! : new Extent();
    const previous = grows ? tail.previous! : tail;
    next.previous = previous;
    next.buffer = buffer;
    next.start = grows ? tail.start : start;
    next.end = end;
    next.total = previous.total + end - next.start;
    tail.nextBuffer = buffer;
    tail.nextStart = start;
    tail.next = next;
    writer.tail = next;
  }

  /** Writes one connection's output now instead of at the end of the turn, because it is about to be closed. */
  flushOne(writer: Writer): void {
    const tail = writer.tail;
    if (tail === null || tail === this.root || writer.peer === null) return;
    writer.tail = this.root; // The writer stays on the dirty list.
    // The arena must not be used here, because this tree may outlive a flush that is in progress.
    if (tail.joined === null) tail.joined = join(tail, null);
    this.write(writer, writer.peer, tail.joined);
  }

  /** Ends the turn with one write per connection that has output, or one for each extent if these are large. */
  flush(): void {
    if (this.dirtyCount > 0) this.writeAll();
    this.received.endTurn();
  }

  private writeAll(): void {
    const { dirty, dirtyCount, root } = this;
    this.dirty = this.spare;
    this.dirtyCount = 0;
    root.nextBuffer = root.next = null;
    for (let i = 0; i < dirtyCount; i++) {
      const writer = dirty[i]!;
      dirty[i] = null;
      const tail = writer.tail!;
      writer.tail = null;
      if (tail.previous === null || writer.peer === null) continue;
      if (tail.joined === null && !tail.shared && hasLargeExtents(tail))
        this.writeEach(writer, writer.peer, tail);
      // Output for a blocked socket gets its own buffer, because it would pin a whole arena.
      else this.write(writer, writer.peer, (tail.joined ??= join(tail, writer.blocked ? null : this.arena)));
    }
    this.arena.endTurn();
    this.spare = dirty;
    // Output that was appended meanwhile belongs to the next turn, and may be in reused extents.
    if (this.dirtyCount > 0) return;
    while (this.reusedCount > 0) this.reused[--this.reusedCount]!.clear();
  }

  /** Writes the extents of a path one by one, without copying them. */
  private writeEach(writer: Writer, peer: Peer, tail: Extent): void {
    const parts: Buffer[] = [];
    for (let extent = tail; extent.previous !== null; extent = extent.previous)
      parts.push(extent.buffer.subarray(extent.start, extent.end));
    while (parts.length > 1) this.send(peer, parts.pop()!);
    this.write(writer, peer, parts[0]!);
  }

  private write(writer: Writer, peer: Peer, bytes: Buffer): void {
    const pending = this.send(peer, bytes);
    if (pending > 0) writer.onBlocked(pending);
    else if (writer.starved) writer.onWritable();
  }

  /** Passes bytes to a peer, and protects them if the kernel has not taken all. Returns the peer's pending bytes. */
  private send(peer: Peer, bytes: Buffer): number {
    this.writes++;
    this.bytes += bytes.length;
    const pending = peer.write(bytes);
    if (pending > 0) {
      this.arena.pin(bytes);
      this.received.pin(bytes);
    }
    return pending;
  }
}

function hasLargeExtents(tail: Extent): boolean {
  let left = tail.total;
  for (let extent = tail; extent.previous !== null && left >= 0; extent = extent.previous)
    left -= LARGE_BYTES;
  return left >= 0;
}

function join(tail: Extent, arena: JoinArena | null): Buffer {
  const isOneExtent = tail.previous!.previous === null;
  if (isOneExtent && arena?.hasSmall(tail.total) !== true) return tail.buffer.subarray(tail.start, tail.end);
  const joined = arena === null ? Buffer.allocUnsafeSlow(tail.total) : arena.take(tail.total);
  for (let extent = tail; extent.previous !== null; extent = extent.previous) {
    const at = extent.previous.total;
    // A prefix that is already joined is copied whole, which ends the walk.
    if (extent.joined !== null) {
      joined.set(extent.joined, 0);
      break;
    }
    const { buffer, start, end } = extent;
    if (end - start <= SMALL_BYTES_MAX) for (let i = start, o = at; i < end; i++, o++) joined[o] = buffer[i]!;
    else buffer.copy(joined, at, start, end);
  }
  return joined;
}
