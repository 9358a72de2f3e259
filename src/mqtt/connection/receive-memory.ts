import { assert } from '../../base/assert.js';
import { viewOf, WordCopy } from '../../base/word-copy.js';

/** Bytes of one slab. */
const SLAB_BYTES = 256 * 1024;
/** Slabs that wait to be used again; with the one in use 2 MiB a thread. */
const SPARE_MAX = 7;
/** Below this a loop beats the call into the engine's copy. Bytes. */
const LOOP_BYTES_MAX = 32;

/** Slabs that wait for their loans to end; more are left to the collector. */
const LENT_MAX = 16;
/** Far more loans than a slab can have. */
const FOR_EVER = 2 ** 29;

/** Who still reads in a slab. */
export interface Loans {
  open: number;
}

/**
 * Memory for what clients send, used again in each turn.
 *
 * A message is nearly always decoded, routed and written within the turn in which it came, so the bytes need not
 * outlive it. Whoever does hold on to some of them says `keep`: a publication that waits, bytes that are not decoded yet,
 * a write that the kernel has not taken whole. (What control packets say is copied.) What came in that turn
 * is then left to the collector, and the slab goes on behind it. Left to the collector each time, as it was before,
 * 300 MB a second meant eight full collections a second. So whoever can say when it is done says `lend` instead.
 *
 * All connections share the slab, so what many publishers send to one subscriber lies there in one piece, and leaves
 * without being joined.
 *
 * CPU a message before and with it, medians of alternating runs (2-core AMD EPYC, Node.js 20.20): 200 publishers to one
 * subscriber 0.28 and 0.20 µs, 200 pairs at QoS 0 0.32 and 0.26.
 */
export class ReceiveMemory {
  /** Where the last `take` put its bytes. */
  bytes: Buffer = Buffer.allocUnsafeSlow(SLAB_BYTES);
  /** The same, for reading words at any place. */
  words = viewOf(this.bytes);
  /** Another number whenever `bytes` is another slab, or may be written over: what lay where holds for one page. */
  page = 0;
  private used = 0;
  /** Where this turn began, and whatever it filled besides. */
  private first: Buffer = this.bytes;
  private firstUsed = 0;
  private filled: Buffer[] = [];
  private spare: Buffer[] = [];
  private isKept = false;
  private isLent = false;
  /** Without end where something is kept. */
  private readonly loans = new WeakMap<Buffer, Loans>();
  /** Full, the oldest first. */
  private readonly lent: Buffer[] = [];
  private readonly copier = new WordCopy();

  /**
   * Copies the first `length` bytes of `source` (256 KiB at most) to `bytes`, good for this turn; returns where they
   * begin there.
   */
  take(source: Uint8Array, length: number): number {
    const used = this.reserve(length);
    const { bytes } = this;
    if (length <= LOOP_BYTES_MAX) for (let i = 0; i < length; i++) bytes[used + i] = source[i]!;
    else bytes.set(length === source.length ? source : source.subarray(0, length), used);
    return used;
  }

  /** The same for a part of `source`. */
  takePart(source: Uint8Array, start: number, end: number): number {
    const used = this.reserve(end - start);
    this.copier.copy(source, start, end, this.bytes, this.words, used);
    return used;
  }

  private reserve(length: number): number {
    assert(length <= SLAB_BYTES, 'a read is smaller than a slab');
    if (this.used + length > SLAB_BYTES) this.turnPage();
    const { used } = this;
    this.used = used + length;
    return used;
  }

  /** Somebody refers to what came in this turn for longer than it lasts. */
  keep(): void {
    this.isKept = true;
  }

  /** As `keep`, until the borrower counts `open` down; for ever if this gives null. */
  lend(slab: Buffer): Loans | null {
    if (slab !== this.bytes) {
      this.keep();
      return null;
    }
    this.isLent = true;
    const loans = this.loansOf(slab);
    loans.open++;
    return loans;
  }

  private loansOf(slab: Buffer): Loans {
    let loans = this.loans.get(slab);
    if (loans === undefined) this.loans.set(slab, (loans = { open: 0 }));
    return loans;
  }

  /** Something of this turn stays in the slab. */
  private leave(slab: Buffer): void {
    const loans = this.loansOf(slab);
    if (this.isKept) loans.open = FOR_EVER;
    if (slab !== this.bytes && loans.open < FOR_EVER / 2 && this.lent.push(slab) > LENT_MAX)
      this.lent.shift();
  }

  /** `keep`, if these bytes are any that came in this turn. */
  pin(bytes: Buffer): void {
    const { buffer } = bytes;
    if (this.bytes.buffer === buffer || this.first.buffer === buffer) this.isKept = true;
    else for (const slab of this.filled) if (slab.buffer === buffer) this.isKept = true;
  }

  /** All that came is written, or kept. */
  endTurn(): void {
    const { filled, spare } = this;
    this.page++;
    if (this.isKept || this.isLent) {
      this.leave(this.first);
      for (const slab of filled) this.leave(slab);
      this.leave(this.bytes);
      this.isKept = this.isLent = false;
      this.first = this.bytes;
      this.firstUsed = this.used;
      filled.length = 0;
      return;
    }
    this.used = this.firstUsed;
    if (this.bytes === this.first) return;
    filled.push(this.bytes);
    this.bytes = this.first;
    this.words = viewOf(this.bytes);
    while (filled.length > 0 && spare.length < SPARE_MAX) spare.push(filled.pop()!);
    filled.length = 0;
  }

  private turnPage(): void {
    if (this.bytes !== this.first) this.filled.push(this.bytes);
    const repaid = this.lent.findIndex(slab => this.loansOf(slab).open === 0);
    this.bytes =
      (repaid < 0 ? this.spare.pop() : this.lent.splice(repaid, 1)[0]) ?? Buffer.allocUnsafeSlow(SLAB_BYTES);
    this.words = viewOf(this.bytes);
    this.page++;
    this.used = 0;
  }
}

/** Whether the `length` bytes at `a` and at `b` are the same; 4 at least, so that words can overlap at the end. */
export function sameWords(words: DataView, a: number, b: number, length: number): boolean {
  const last = length - 4;
  for (let i = 0; i < last; i += 4) if (words.getInt32(a + i) !== words.getInt32(b + i)) return false;
  return words.getInt32(a + last) === words.getInt32(b + last);
}
