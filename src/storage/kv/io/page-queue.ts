import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';

/** Adjacent pages of a data file, of which the first `bytes` are wanted, with a key that the check needs for them. */
export interface PageRun {
  readonly first: number;
  readonly pages: number;
  readonly bytes: number;
  readonly key: Uint8Array;
}

/** `nextKey` is the key of the run that was added after this one. All arguments are valid during the call. */
type RunVisitor = (run: PageRun, content: Buffer, nextKey: Uint8Array | undefined) => void;

/** Returns a buffer that begins with the wanted bytes of the file. */
type Read = (at: number, bytes: number) => Buffer;

const PIECE_BYTES_MAX = 1024 * 1024;
/** A rented volume delivers about this many bytes in the time of one operation, so a shorter gap is read too. */
const GAP_BYTES_MAX = 64 * 1024;
/** The last run may exceed the bound of the queue by its key. */
const SPARE_BYTES = 4096;

/** Collects runs of pages in any order, and reads them in the order of the file, many with each read. */
export class PageQueue {
  private readonly read: Read;
  private readonly pageBytes: number;
  private readonly bytesMax: number;
  /** Each run is `f64 first, u32 bytes, u32 pages, blob key`, and is addressed by its offset here. */
  private readonly runs: ByteWriter;
  private readonly reader = new ByteReader();
  private count = 0;

  constructor(read: Read, pageBytes: number, bytesMax: number) {
    this.read = read;
    this.pageBytes = pageBytes;
    this.bytesMax = bytesMax;
    this.runs = new ByteWriter(bytesMax + SPARE_BYTES);
  }

  get isFull(): boolean {
    return this.runs.length >= this.bytesMax;
  }

  /** Runs must not overlap. */
  add({ first, bytes, pages, key }: PageRun): void {
    this.runs.f64(first).u32(bytes).u32(pages).blob(key);
    this.count++;
  }

  drain(visit: RunVisitor): void {
    const offsets = this.offsetsInFileOrder();
    for (let from = 0, to = 1; from < offsets.length; from = to++) {
      const endMax = this.startOf(offsets[from]!) + PIECE_BYTES_MAX;
      for (; to < offsets.length && this.endOf(offsets[to]!) <= endMax; to++)
        if (this.startOf(offsets[to]!) - this.endOf(offsets[to - 1]!) > GAP_BYTES_MAX) break;
      this.readPiece(offsets.subarray(from, to), visit);
    }
    this.runs.length = this.count = 0;
  }

  private offsetsInFileOrder(): Uint32Array {
    const reader = this.reader.over(this.runs.view());
    const offsets = new Uint32Array(this.count);
    for (let index = 0; index < this.count; index++) {
      offsets[index] = this.runs.length - reader.remaining;
      readRun(reader);
    }
    return offsets.sort((one, other) => this.startOf(one) - this.startOf(other));
  }

  private readPiece(offsets: Uint32Array, visit: RunVisitor): void {
    const start = this.startOf(offsets[0]!);
    let piece: Buffer;
    try {
      piece = this.read(start, this.endOf(offsets.at(-1)!) - start);
    } catch (error) {
      if (offsets.length === 1) throw error;
      // An unreadable sector does no harm if it lies in a gap.
      for (const offset of offsets) this.readPiece(Uint32Array.of(offset), visit);
      return;
    }
    for (const offset of offsets) {
      const reader = this.reader.over(this.runs.bytes, offset, this.runs.length);
      const content = piece.subarray(this.startOf(offset) - start, this.endOf(offset) - start);
      visit(readRun(reader), content, reader.remaining > 0 ? readRun(reader).key : undefined);
    }
  }

  private startOf(offset: number): number {
    return this.runs.bytes.readDoubleLE(offset) * this.pageBytes;
  }

  private endOf(offset: number): number {
    return this.startOf(offset) + this.runs.bytes.readUInt32LE(offset + 8);
  }
}

function readRun(reader: ByteReader): PageRun {
  return { first: reader.f64(), bytes: reader.u32(), pages: reader.u32(), key: reader.blob() };
}
