import { NO_BYTES } from '../../../common/base/bytes.js';

/** The heap objects around a buffer take about this many bytes. */
const BUFFER_OBJECT_BYTES = 256;

/** A range of output that stays valid beyond its turn. Any number of backlogs may hold the same piece. */
export class Piece {
  readonly buffer: Buffer;
  readonly start: number;
  end: number;
  /** The memory that the piece keeps alive apart from its own bytes. */
  readonly overheadBytes: number;

  constructor(buffer: Buffer, start: number, end: number, overheadBytes: number) {
    this.buffer = buffer;
    this.start = start;
    this.end = end;
    this.overheadBytes = overheadBytes;
  }

  /** Returns a piece that is charged for all the memory behind `buffer`. */
  static holding(buffer: Buffer, start = 0, end = buffer.length): Piece {
    return new Piece(buffer, start, end, buffer.buffer.byteLength - (end - start) + BUFFER_OBJECT_BYTES);
  }
}

/**
 * A range of bytes in a connection's output of this turn.
 *
 * A connection's output is a path in a tree: each node holds one extent and remembers its latest child. A thousand
 * subscribers of one topic walk the same path, so each append is two comparisons, and the bytes of the whole path are
 * joined once for all of them. Adjacent extents of one buffer are merged. An extent with a single writer grows in
 * place. The tree lasts until the output is written.
 *
 * The reason is that the kernel's send is the most expensive step, and a private queue per connection would cost an
 * allocation and a copy per message and subscriber.
 */
export class Extent {
  previous: Extent | null = null;
  buffer: Buffer = NO_BYTES;
  start = 0;
  end = 0;
  /** The bytes and the number of extents from the root to here. */
  total = 0;
  depth = 0;
  /** True if more than one writer's path includes this extent, which then must not grow. */
  shared = false;
  /** The lasting form of this extent, once a backlog has needed it. */
  kept: Piece | null = null;
  /** The lasting form of the whole path. */
  joined: Piece | null = null;
  nextBuffer: Buffer | null = null;
  nextStart = 0;
  next: Extent | null = null;

  /** Lets go of all buffers, so that the object can be used again. */
  clear(): void {
    this.buffer = NO_BYTES;
    this.shared = false;
    this.previous = this.kept = this.joined = this.nextBuffer = this.next = null;
  }
}

/** Up to this length, a loop copies bytes faster than the engine creates a view of them. */
const LOOP_BYTES_MAX = 48;

export function copyRange(source: Buffer, start: number, end: number, target: Buffer, at: number): void {
  if (end - start > LOOP_BYTES_MAX) source.copy(target, at, start, end);
  else for (let i = start, o = at; i < end; i++, o++) target[o] = source[i]!;
}

/** Copies the path that ends at `tail` to the start of `target`, and returns `target`. */
export function join(tail: Extent, target: Buffer): Buffer {
  for (let extent = tail; extent.previous !== null; extent = extent.previous)
    copyRange(extent.buffer, extent.start, extent.end, target, extent.previous.total);
  return target;
}
