import { NO_BYTES } from '../../../common/base/bytes.js';
import { type ClientSocket, SLICE_BYTES_MIN } from '../../transport/transport.js';
import { COPIED_BYTES_MAX, type WriteBuffer } from '../../transport/write-buffers.js';
import { copyRange, Extent, join, Piece } from './extent.js';
import { type OutputMemory, SHARED_BYTES_MIN } from './output-memory.js';

/** From this length on, bytes cost less as a part of `writev` than as a copy. */
export const PART_BYTES_MIN = 2048; // @tiny 32 256
/** From this length on, bytes cost less as a write of their own than as a copy. It fits into one TLS record. */
export const WRITE_BYTES_MIN = 16_000; // @tiny 256 1024
/** With parts of `PART_BYTES_MIN`, such a write stays within the kernel's limit of 1,024 parts. */
const WRITE_BYTES_MAX = 1000 * 1024; // @tiny 1000 4096
const CHUNK_BYTES_MAX = 8 * 1024; // @tiny 64 512
const ID_BYTES = 2;

/** The plan of the current write: lengths to pass by reference, and negated lengths to copy. */
const steps: number[] = [];

/**
 * The output of one connection that its transport has not been given yet, because the socket is blocked, the transport
 * takes only slices, or other connections come first. The object exists only while there is such output, a write
 * is unfinished, or the output is suspended.
 *
 * Large ranges are shared with other connections, and the connection's own packet ids are put in only as they are
 * written. Small ranges are copied into chunks, so that they keep no slab alive. The transport has one write at a time,
 * which holds one write buffer and one slab at most.
 */
export class Backlog {
  readonly socket: ClientSocket;
  readonly openedAtMs: number;
  /** True from an unfinished write until the transport has drained. */
  isBlocked = false;
  /** True while nothing is written, because the kernel's buffers must not grow (socket-guard.ts). */
  isSuspended = false;
  /** True while the backlog waits in the outbox for its turn. */
  isQueued = false;
  /** True if it has waited there since it was last made due. Its length is then not the client's fault alone. */
  hasWaited = false;
  private readonly memory: OutputMemory;
  /** The output begins `skipped` bytes into the range at `head`. Extents occur only between `add` and `keep`. */
  private ranges: (Piece | Extent | null)[] = [];
  private head = 0;
  private skipped = 0;
  /** Positions that alternate with the packet ids to write there, from `idHead` on. */
  private readonly ids: number[] = [];
  private idHead = 0;
  /** These positions count the bytes since the backlog was created. */
  private position = 0;
  private endPosition = 0;
  private duePosition = 0;
  private overheadBytes = 0;
  private chunk: Buffer = NO_BYTES;
  private chunkUsed = 0;
  /** The write buffer of the unfinished write. */
  private lent: WriteBuffer | null = null;
  /** The slab to which the planned write refers. */
  private slab: Buffer | null = null;

  constructor(socket: ClientSocket, memory: OutputMemory, nowMs: number) {
    this.socket = socket;
    this.memory = memory;
    this.openedAtMs = nowMs;
  }

  get bytes(): number {
    return this.endPosition - this.position;
  }

  /** True if the output waits for the client. */
  get isStopped(): boolean {
    return this.isBlocked || this.isSuspended;
  }

  /** The memory that counts against the connection's limit. Output that is due counts as written. */
  get heldBytes(): number {
    if (this.isDue) return this.endPosition - this.duePosition;
    return this.bytes + this.overheadBytes + (this.isBlocked ? this.socket.pendingBytes : 0);
  }

  /** True if the next bytes must not wait for other connections. */
  get isDue(): boolean {
    return this.position < this.duePosition;
  }

  makeDue(): void {
    this.hasWaited = false;
    this.duePosition = this.endPosition;
  }

  /** Appends a path with its patches, and returns the number of new ranges, which `keep` must get within the turn. */
  add(tail: Extent, lastPatch: number): number {
    const { ranges, memory } = this;
    // A small message to a whole fleet gives each connection a backlog, which must therefore cost little.
    const isShort = this.endPosition === 0 && tail.total <= SLICE_BYTES_MIN;
    this.dropWritten();
    if (lastPatch !== 0) memory.patches.appendTo(this.ids, lastPatch, this.endPosition);
    this.endPosition += tail.total;
    if (tail.shared && (isShort || (tail.total >= WRITE_BYTES_MIN && isFragmented(tail)))) {
      tail.joined ??= Piece.holding(join(tail, memory.allocate(tail.total)));
      if (isShort) this.ranges = [this.charge(tail.joined)];
      else ranges.push(this.charge(tail.joined));
      return 1;
    }
    let at = (ranges.length += tail.depth);
    for (let extent = tail; extent.previous !== null; extent = extent.previous) {
      const piece = memory.refer(extent);
      ranges[--at] = piece === null ? extent : this.charge(piece);
    }
    return tail.depth;
  }

  /** Makes the last `count` ranges independent of the turn's memory, as far as they are unwritten. */
  keep(count: number): void {
    const { ranges } = this;
    let to = Math.max(this.head, ranges.length - count);
    for (let at = to; at < ranges.length; at++) {
      const range = ranges[at]!;
      if (range instanceof Piece) ranges[to++] = range;
      // The header of a shared payload is shared too.
      else if (isLarge(range) || (range.shared && at + 1 < ranges.length && isLarge(ranges[at + 1]!)))
        ranges[to++] = this.charge(this.memory.copy(range));
      else {
        const start = this.copyToChunk(range);
        const last = to > this.head ? ranges[to - 1]! : null;
        if (last?.buffer === this.chunk) last.end = this.chunkUsed;
        else ranges[to++] = new Piece(this.chunk, start, this.chunkUsed, 0);
      }
    }
    if (to < ranges.length) ranges.length = to;
  }

  private charge(piece: Piece): Piece {
    this.overheadBytes += piece.overheadBytes;
    return piece;
  }

  /** Returns the offset of the copy in `chunk`. */
  private copyToChunk({ buffer, start, end }: Extent): number {
    if (this.chunkUsed + end - start > this.chunk.length) {
      const doubled = Math.min(this.chunk.length * 2, CHUNK_BYTES_MAX);
      this.chunk = this.memory.allocate(Math.max(doubled, end - start));
      this.chunkUsed = 0;
    }
    const at = this.chunkUsed;
    copyRange(buffer, start, end, this.chunk, at);
    this.chunkUsed += end - start;
    return at;
  }

  /** Records an unfinished write, and the write buffer that it uses. */
  block(lent: WriteBuffer | null): void {
    this.isBlocked = true;
    this.lent = lent;
  }

  unblock(): void {
    if (this.lent !== null) this.memory.buffers.give(this.lent);
    this.isBlocked = false;
    this.lent = null;
  }

  /** Gives the transport one write, and returns its length. The backlog must not be empty. */
  write(): number {
    const { socket, memory, position } = this;
    const copiedBytes = this.plan();
    const copied = copiedBytes > 0 ? memory.buffers.take(copiedBytes) : null;
    const parts: Buffer[] = [];
    for (let i = 0, at = 0; steps[i] !== 0; i++) {
      const step = steps[i]!;
      if (step > 0) parts.push(this.takeView(i, step));
      else {
        parts.push(this.takeCopy(memory.parts.view(i, copied!.bytes, at, -step)));
        at -= step;
      }
    }
    const pending = parts.length === 1 ? socket.write(parts[0]!) : socket.writev!(parts);
    if (pending > 0) {
      this.block(copied);
      if (this.slab !== null && memory.received.contains(this.slab)) memory.received.keep();
    } else if (copied !== null) memory.buffers.give(copied);
    this.slab = null;
    return this.position - position;
  }

  /** Fills `steps`, which a 0 ends, and returns the number of bytes to copy. */
  private plan(): number {
    const { ranges, ids, socket } = this;
    const { sliceBytes } = socket;
    const hasParts = sliceBytes === undefined && socket.writev !== undefined;
    const viewBytesMin = hasParts ? PART_BYTES_MIN : WRITE_BYTES_MIN;
    const limit = Math.min(this.endPosition, this.position + (sliceBytes ?? WRITE_BYTES_MAX));
    let { position, head, idHead } = this;
    let rangeEnd = position - this.skipped + lengthOf(ranges[head]!);
    let count = 0;
    let copiedBytes = 0;
    while (position < limit && copiedBytes < COPIED_BYTES_MAX) {
      while (position === rangeEnd) rangeEnd += lengthOf(ranges[++head]!);
      if (idHead < ids.length && ids[idHead]! + ID_BYTES <= position) idHead += 2;
      const range = ranges[head]!;
      const idPosition = idHead < ids.length ? ids[idHead]! : limit;
      const end = Math.min(rangeEnd, limit);
      let length = Math.min(end, idPosition) - position;
      let isView =
        length >= viewBytesMin && range.buffer !== this.memory.encoded && (hasParts || count === 0);
      if (isView && range instanceof Extent && (this.slab ??= range.buffer) !== range.buffer) {
        if (length >= WRITE_BYTES_MIN) break;
        isView = false;
      }
      if (isView) {
        steps[count++] = length;
        if (!hasParts) break;
      } else {
        length = Math.min(Math.min(end, idPosition + ID_BYTES) - position, COPIED_BYTES_MAX - copiedBytes);
        copiedBytes += length;
        if (count > 0 && steps[count - 1]! < 0) steps[count - 1]! -= length;
        else steps[count++] = -length;
      }
      position += length;
    }
    steps[count] = 0;
    return copiedBytes;
  }

  private takeView(index: number, length: number): Buffer {
    const range = this.ranges[this.head]!;
    const start = range.start + this.skipped;
    this.advance(range, length);
    return this.memory.parts.view(index, range.buffer, start, length);
  }

  /** Fills `target` with the next bytes and their packet ids. An id may lie across either end. */
  private takeCopy(target: Buffer): Buffer {
    const { ids, position } = this;
    for (let at = 0; at < target.length;) {
      const range = this.ranges[this.head]!;
      const start = range.start + this.skipped;
      const length = Math.min(range.end - start, target.length - at);
      copyRange(range.buffer, start, start + length, target, at);
      this.advance(range, length);
      at += length;
    }
    for (; this.idHead < ids.length && ids[this.idHead]! < this.position; this.idHead += 2) {
      const at = ids[this.idHead]! - position;
      const id = ids[this.idHead + 1]!;
      if (at >= 0) target[at] = id >> 8;
      if (at + 1 === target.length) break;
      target[at + 1] = id;
    }
    return target;
  }

  private advance(range: Piece | Extent, length: number): void {
    this.position += length;
    this.skipped += length;
    if (this.skipped < lengthOf(range)) return;
    if (range instanceof Piece) this.overheadBytes -= range.overheadBytes;
    this.ranges[this.head++] = null;
    this.skipped = 0;
  }

  /** Shortens the arrays, because the backlog of a slow client may never end. */
  private dropWritten(): void {
    if (this.head * 2 > this.ranges.length) {
      this.ranges.splice(0, this.head);
      this.head = 0;
    }
    if (this.idHead * 2 > this.ids.length) {
      this.ids.splice(0, this.idHead);
      this.idHead = 0;
    }
  }
}

function lengthOf(range: Piece | Extent): number {
  return range.end - range.start;
}

function isLarge(range: Piece | Extent): boolean {
  return lengthOf(range) >= SHARED_BYTES_MIN;
}

/** Returns whether the extents of a path are so small on average that the path is best shared as one copy. */
function isFragmented({ total, depth }: Extent): boolean {
  return total * 2 < depth * SHARED_BYTES_MIN;
}
