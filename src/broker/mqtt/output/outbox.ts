/**
 * Writes the output of a thread's connections. The output of one turn is gathered as references (extent.ts), and
 * written at the end of the turn. Small output is copied into one buffer and leaves in one write. Large output, and any
 * output for a blocked socket, goes through the connection's backlog (backlog.ts).
 *
 * A large broadcast takes seconds of system calls, so a turn writes only a budget of it, and the other backlogs wait in
 * a queue. Small output waits there only if the turn has output for very many connections. Waiting must not cost a
 * message: `hurry` exempts a connection that would otherwise overflow, which slows the thread's input down to the speed
 * of its output.
 */
import { Fifo } from '../../../common/base/fifo.js';
import { type ClientSocket, SLICE_BYTES_MIN } from '../../transport/transport.js';
import { COPIED_BYTES_MAX, type WriteBuffer } from '../../transport/write-buffers.js';
import { Backlog, PART_BYTES_MIN, WRITE_BYTES_MIN } from './backlog.js';
import { Extent, join } from './extent.js';
import { OutputMemory } from './output-memory.js';

/**
 * The first extents of each turn are reused. Small turns then allocate nothing, and leave no references from old
 * connections to young objects, each of which the next collection would have to visit.
 */
const REUSED_EXTENTS = 32;
/** Output is written before the end of its turn when it has this many extents, and a few more for each connection. */
const EXTENTS_MAX = 32 * 1024; // @tiny 1 16
const EXTENTS_PER_WRITER = 8; // @tiny 0 1

/** A turn ends early when it has this much input, and enough of it for an average write that is worth its system call. */
const TURN_BYTES = 256 * 1024; // @tiny 256 4096
const WRITE_BYTES = 2 * 1024; // @tiny 16 128
/** A turn writes this much of new large output, and as much again of older backlogs. */
const BUDGET_BYTES = 2 * 1024 * 1024; // @tiny 1024 16384
/** A turn makes this many new writes of small output, and as many again of older backlogs. */
const BUDGET_WRITES = 8192; // @tiny 1 16
/** Connections with equal output share one copy of it, unless so many are behind that each would keep its own. */
const COPYING_BACKLOGS_MAX = 128; // @tiny 0 1
/** A closed connection may take this many ticks of 100 ms to write its backlog. */
const ENDING_TICKS = 50;

/** A connection's output. `openSocket` is null once the connection is closed, and appended bytes are then discarded. */
export interface Writer {
  openSocket: ClientSocket | null;
  /** Output of this turn; null when there is none. */
  tail: Extent | null;
  /** The list of `IdPatches` for that output. */
  lastPatch: number;
  /** Null while the kernel has taken all earlier output. */
  backlog: Backlog | null;
  /** True if `wake` must be called when the writer gets output. */
  readonly isQuiet: boolean;
  wake(): void;
  /** Called when the writer gets a backlog. Returns the present time. */
  onBlocked(): number;
  /** True if a sender waits for the output to drain. */
  readonly starved: boolean;
  /** Called when the kernel has taken all output while `starved` is set. */
  onWritable(): void;
}

/** Measures the memory whenever `stepBytes` have been written, because one turn can fill the kernel's buffers. */
export interface OutputMeter {
  readonly stepBytes: number;
  /** Runs between the writes of two writers. It may suspend writers, but must not append output. */
  measure(): void;
}

export class Outbox {
  readonly memory = new OutputMemory();
  /** Holds this turn's input, which most of the output refers to. */
  readonly received = this.memory.received;
  /** Writes handed to the transports and bytes in them, since the start. */
  writes = 0;
  bytes = 0;
  private readonly root = new Extent();
  private readonly reused = Array.from({ length: REUSED_EXTENTS }, () => new Extent());
  private extentCount = 0;
  /** The first `dirtyCount` entries have output. Setting an array's length would cost a call into the engine. */
  private readonly dirty: (Writer | null)[] = [];
  private dirtyCount = 0;
  /** True if the extents or the patches have reached their limit. */
  private isFull = false;
  /** The write buffer that holds the path to `joinedTail`. The next writer often has the same path. */
  private joined: WriteBuffer | null = null;
  private joinedTail: Extent | null = null;
  private backlogCount = 0;
  private budgetBytes = BUDGET_BYTES;
  /** The value of `writes` from which small output waits for a later turn. */
  private writesMax = BUDGET_WRITES;
  /** The writers whose backlog waits for the budget of a later turn. */
  private readonly queued = new Fifo<Writer>();
  /** The writers whose `onWritable` is due. */
  private writable: Writer[] = [];
  /** The closed writers that still have a backlog, with the ticks that each has left. */
  private readonly ending = new Map<Writer, number>();
  private readonly schedule: () => void;
  private meter: OutputMeter | null = null;
  /** The value of `bytes` at the meter's last measurement. */
  private meteredBytes = 0;

  /** `schedule` asks for `flush` at the end of the turn. */
  constructor(schedule: () => void) {
    this.schedule = schedule;
  }

  // -- gathering ---------------------------------------------------------------------------------------------

  /** True if the output should be written now, while its bytes are in the CPU's cache and in memory that is reused. */
  get isDue(): boolean {
    const { turnBytes } = this.received;
    return turnBytes >= TURN_BYTES && turnBytes >= this.dirtyCount * WRITE_BYTES;
  }

  /** Writes the output so far if it has reached its bound. That begins a new page of `memory`. */
  freeCapacity(): void {
    if (this.isFull) this.writeAll();
  }

  /** Allocates `length` bytes in `memory.encoded`, possibly on a new page, and returns their offset. */
  reserve(length: number): number {
    const at = this.memory.reserve(length);
    if (at >= 0) return at;
    this.writeAll();
    this.memory.grow(length);
    return this.memory.reserve(length);
  }

  /** Appends at least one byte. The bytes must lie in `memory`, or never change. */
  append(writer: Writer, buffer: Buffer, start: number, end: number): void {
    const tail = writer.tail ?? this.markDirty(writer);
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
    const next = this.extentCount < REUSED_EXTENTS ? this.reused[this.extentCount]! : new Extent();
    if (++this.extentCount > EXTENTS_MAX + this.dirtyCount * EXTENTS_PER_WRITER) this.isFull = true;
    const previous = grows ? tail.previous! : tail;
    next.previous = previous;
    next.buffer = buffer;
    next.start = grows ? tail.start : start;
    next.end = end;
    next.total = previous.total + end - next.start;
    next.depth = previous.depth + 1;
    tail.nextBuffer = buffer;
    tail.nextStart = start;
    tail.next = next;
    writer.tail = next;
  }

  /** Replaces, for this writer alone, the packet id that begins `distance` bytes before the end of its output. */
  patchId(writer: Writer, distance: number, packetId: number): void {
    const { patches } = this.memory;
    writer.lastPatch = patches.add(writer.lastPatch, writer.tail!.total - distance, packetId);
    if (patches.isFull) this.isFull = true;
  }

  private markDirty(writer: Writer): Extent {
    if (this.dirtyCount === 0) this.schedule();
    if (writer.isQuiet) writer.wake();
    this.dirty[this.dirtyCount++] = writer;
    return this.root;
  }

  // -- writing -----------------------------------------------------------------------------------------------

  /** Ends the turn. What the writers append when they are told that they are writable belongs to the next turn. */
  flush(): void {
    // Only output that multiplies the input ever waits.
    this.budgetBytes = BUDGET_BYTES + 2 * this.received.turnBytes;
    this.writesMax = this.writes + BUDGET_WRITES;
    if (this.dirtyCount > 0) this.writeAll();
    if (this.queued.length > 0) this.writeQueued();
    this.received.endTurn();
    const { writable } = this;
    if (writable.length > 0) {
      this.writable = [];
      for (const writer of writable) if (writer.starved && writer.backlog === null) writer.onWritable();
    }
  }

  /** Writes or keeps all gathered output. It resumes no sender, so it may run in the middle of a delivery. */
  private writeAll(): void {
    const { dirty, root } = this;
    for (let i = 0; i < this.dirtyCount; i++) {
      const writer = dirty[i]!;
      dirty[i] = null;
      this.writeOne(writer);
      writer.tail = null;
      if (this.meter !== null) this.measureIfDue(this.meter);
    }
    for (let i = Math.min(this.extentCount, REUSED_EXTENTS); i > 0;) this.reused[--i]!.clear();
    root.nextBuffer = root.next = this.joinedTail = null;
    this.dirtyCount = this.extentCount = 0;
    this.isFull = false;
    this.memory.nextPage();
  }

  private writeOne(writer: Writer): void {
    const { openSocket: socket, lastPatch } = writer;
    const tail = writer.tail!;
    writer.lastPatch = 0;
    if (socket === null) return;
    if (tail === this.root) {
      if (writer.backlog !== null) this.resume(writer, writer.backlog);
    } else if (writer.backlog === null && this.isSmall(socket, tail, lastPatch))
      this.writeJoined(writer, socket, tail, lastPatch);
    else this.writeThroughBacklog(writer, socket, tail, lastPatch);
  }

  /** Returns whether one copy of the output costs less than references to its parts. */
  private isSmall(socket: ClientSocket, { total, depth, shared }: Extent, lastPatch: number): boolean {
    if (total <= SLICE_BYTES_MIN) return this.writes < this.writesMax;
    if (total > COPIED_BYTES_MAX || total > (socket.sliceBytes ?? total)) return false;
    if (total <= WRITE_BYTES_MIN) return true;
    if (shared && this.backlogCount < COPYING_BACKLOGS_MAX) return true;
    return total * 2 < Math.max(depth, this.memory.patches.count(lastPatch)) * PART_BYTES_MIN;
  }

  private writeJoined(writer: Writer, socket: ClientSocket, tail: Extent, lastPatch: number): void {
    const { buffers, patches } = this.memory;
    if (this.joinedTail !== tail) {
      if (this.joined !== null) buffers.give(this.joined);
      this.joined = buffers.take(tail.total);
      join(tail, this.joined.bytes);
      this.joinedTail = tail.shared ? tail : null;
    }
    const { bytes } = this.joined!;
    if (lastPatch !== 0) patches.swap(lastPatch, bytes);
    this.writes++;
    this.bytes += bytes.length;
    if (socket.write(bytes) > 0) {
      this.openBacklog(writer, socket).block(this.joined);
      this.joined = this.joinedTail = null;
      return;
    }
    if (lastPatch !== 0 && tail.shared) patches.swap(lastPatch, bytes);
    if (writer.starved) this.writable.push(writer);
  }

  private writeThroughBacklog(writer: Writer, socket: ClientSocket, tail: Extent, lastPatch: number): void {
    const { keptBytes } = this.memory;
    const backlog = writer.backlog ?? this.openBacklog(writer, socket);
    const count = backlog.add(tail, lastPatch);
    this.resume(writer, backlog);
    backlog.keep(count);
    // Output that is not shared must leave faster than it is copied, or waiting would fill the memory.
    if (!backlog.isStopped) this.budgetBytes += 8 * (this.memory.keptBytes - keptBytes);
  }

  private openBacklog(writer: Writer, socket: ClientSocket): Backlog {
    this.backlogCount++;
    return (writer.backlog = new Backlog(socket, this.memory, writer.onBlocked()));
  }

  private dropBacklog(writer: Writer): void {
    writer.backlog = null;
    this.backlogCount--;
  }

  private writeQueued(): void {
    const { queued } = this;
    this.budgetBytes = BUDGET_BYTES;
    this.writesMax = this.writes + BUDGET_WRITES;
    while (queued.length > 0 && this.budgetBytes > 0 && this.writes < this.writesMax) {
      const writer = queued.shift()!;
      if (writer.backlog?.isQueued !== true) continue;
      writer.backlog.isQueued = false;
      this.resume(writer, writer.backlog);
      if (this.meter !== null) this.measureIfDue(this.meter);
    }
    if (queued.length > 0) this.schedule();
  }

  /** Writes a backlog as far as the socket and the budget allow. */
  private resume(writer: Writer, backlog: Backlog): void {
    while (!backlog.isStopped) {
      if (backlog.bytes === 0) return this.closeBacklog(writer, backlog);
      if (this.isOverBudget(backlog) && !backlog.isDue) {
        if (!backlog.isQueued) this.queued.push(writer);
        backlog.isQueued = backlog.hasWaited = true;
        return;
      }
      this.write(backlog);
    }
  }

  /** Medium output never waits, because each connection would keep its own copy of it. */
  private isOverBudget({ bytes }: Backlog): boolean {
    if (bytes <= SLICE_BYTES_MIN) return this.writes >= this.writesMax;
    return this.budgetBytes <= 0 && bytes > WRITE_BYTES_MIN;
  }

  private write(backlog: Backlog): void {
    const length = backlog.write();
    this.writes++;
    this.bytes += length;
    this.budgetBytes = Math.max(0, this.budgetBytes - length);
  }

  private closeBacklog(writer: Writer, backlog: Backlog): void {
    this.dropBacklog(writer);
    if (writer.openSocket === null) {
      if (this.ending.delete(writer)) backlog.socket.end();
    } else if (writer.starved) this.writable.push(writer);
  }

  /** Continues after the writer's transport has finished its write. */
  onDrain(writer: Writer): void {
    const { backlog } = writer;
    if (backlog === null) return;
    backlog.unblock();
    this.resume(writer, backlog);
    this.schedule();
  }

  /** Exempts a backlog from the budget if that has delayed it. Returns false if the writer has no such backlog. */
  hurry(writer: Writer): boolean {
    const { backlog } = writer;
    if (backlog === null || !backlog.hasWaited) return false;
    backlog.makeDue();
    writer.tail ??= this.markDirty(writer);
    return true;
  }

  // -- the kernel's memory -----------------------------------------------------------------------------------

  useMeter(meter: OutputMeter): void {
    this.meter = meter;
  }

  private measureIfDue(meter: OutputMeter): void {
    if (this.bytes - this.meteredBytes < meter.stepBytes) return;
    this.meteredBytes = this.bytes;
    meter.measure();
  }

  /** Keeps an open writer's output in its backlog until `unsuspend`. If it is closed meanwhile, its socket is reset. */
  suspend(writer: Writer): void {
    (writer.backlog ?? this.openBacklog(writer, writer.openSocket!)).isSuspended = true;
  }

  /** Lets a suspended writer's output go on at the end of the turn. */
  unsuspend(writer: Writer): void {
    const { backlog } = writer;
    if (backlog?.isSuspended !== true) return;
    backlog.isSuspended = false;
    if (!backlog.isQueued) this.queued.push(writer);
    backlog.isQueued = true;
    this.schedule();
  }

  // -- closing -----------------------------------------------------------------------------------------------

  /** Writes one connection's output now instead of at the end of the turn, because it is about to be closed. */
  flushOne(writer: Writer): void {
    if (writer.tail !== null) {
      this.writeOne(writer);
      writer.tail = this.root; // The writer stays on the dirty list.
    }
    const { backlog } = writer;
    if (backlog === null) return;
    backlog.makeDue();
    this.resume(writer, backlog);
  }

  /** Ends the socket of a closed writer after its backlog. A transport that copies still gets that in slices. */
  end(writer: Writer, socket: ClientSocket, hasLeft: boolean): void {
    const { backlog } = writer;
    if (backlog?.isSuspended) {
      this.dropBacklog(writer);
      if (socket.reset === undefined) socket.destroy();
      else socket.reset();
      return;
    }
    if (backlog !== null && backlog.bytes > 0 && socket.sliceBytes !== undefined) {
      socket.pause();
      this.ending.set(writer, ENDING_TICKS);
      return;
    }
    while (backlog !== null && backlog.bytes > 0) this.write(backlog);
    if (backlog !== null) this.dropBacklog(writer);
    socket.end(hasLeft);
  }

  /** Drops the backlog of a writer whose socket is gone. */
  discard(writer: Writer): void {
    if (writer.backlog === null) return;
    this.dropBacklog(writer);
    this.ending.delete(writer);
  }

  /** Frees remembered views, and destroys the sockets of closed writers that have not taken their backlog in time. */
  tick(): void {
    this.memory.parts.clear();
    for (const [writer, ticks] of this.ending) {
      this.ending.set(writer, ticks - 1);
      if (ticks > 0) continue;
      writer.backlog!.socket.destroy();
      this.discard(writer);
    }
  }
}
