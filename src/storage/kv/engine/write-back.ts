/**
 * A *write-back* moves a frozen write buffer to the data file in key order, so that the changes to a page share its write.
 * It works in *steps* of one commit each.
 *
 * A step is bounded by its disk operations in the worst case: one for each *scattered* key, which may have a page to itself,
 * and one for each OPERATION_BYTES. Times only shrink it, because a rented volume is fast until its credit is used up.
 *
 * A step leaves out the keys that the next buffer has changed again, so busy keys rarely reach the data file.
 */
import type { ChangeSink, WriteBuffer } from './write-buffer.js';

/** So many operations take half of the shortest election time-out at 500 IOPS. */
const STEP_OPERATIONS = 256; // @tiny 2 16
const OPERATION_BYTES = 16 * 1024; // @tiny 512 4096
/** This bounds the CPU time of a step. */
const STEP_KEYS = 8192;
/** A commit of so few pages costs little more than any commit does. */
const FREE_PAGES = 8; // @tiny 0 2
/** Keys that are rewritten wait in the buffer until each has changed this often, or the buffer is full. */
const CHANGES_PER_WRITE = 16;

export class WriteBack {
  readonly buffer: WriteBuffer;
  private readonly isReplaced: (key: Uint8Array) => boolean;
  /** The slot of the first change that no step has passed. */
  private slot = 0;
  private writtenKeys = 0;

  constructor(buffer: WriteBuffer, isReplaced: WriteBack['isReplaced']) {
    this.buffer = buffer;
    this.isReplaced = isReplaced;
  }

  /** The share of the keys that the steps have passed. */
  get progress(): number {
    return this.writtenKeys / Math.max(1, this.buffer.keys);
  }

  /** Writes the changes of a step with a `share` of the full size, and calls `commit`. If that throws, the next call repeats them. */
  step(file: ChangeSink, share: number, commit: (isLast: boolean) => void): void {
    const { buffer } = this;
    const { index } = buffer;
    let [end, keys, operations, followsWrite] = [this.slot, 0, 0, true];
    for (
      ;
      end < index.end && keys < STEP_KEYS && operations < share * STEP_OPERATIONS;
      end = index.next(end)
    ) {
      const isWritten = !this.isReplaced(buffer.keyAt(end));
      if (isWritten) {
        const sharesPage = followsWrite && index.isConsecutive(end);
        operations += (sharesPage ? 0 : 1) + buffer.sizeAt(index.positionAt(end)) / OPERATION_BYTES;
        buffer.applyTo(file, end, end + 1);
      }
      followsWrite = isWritten;
      keys++;
    }
    commit(end === index.end);
    this.slot = end;
    this.writtenKeys += keys;
  }

  applyRestTo(file: ChangeSink): void {
    this.buffer.applyTo(file, this.slot);
  }
}

/** Returns true if one step can write a buffer. The `unloggedBytes` of a running write must be written in any case. */
export function fitsOneStep(buffer: WriteBuffer, unloggedBytes = 0): boolean {
  const operations = Math.max(0, buffer.liveBytes - unloggedBytes) / OPERATION_BYTES;
  return buffer.keys <= STEP_KEYS && hasScatteredAtMost(buffer, STEP_OPERATIONS - operations);
}

/**
 * Returns true if the scattered keys of a buffer dirty hardly more than `pages`, so that waiting would save little. Numbered
 * topics look like the entries of a queue, and large values fill their pages, but both are likely to change again if they have
 * been rewritten.
 */
export function isDense(buffer: WriteBuffer, pages: number): boolean {
  const { rewritten, rewrittenBytes, keys, bytes, liveBytes } = buffer;
  const isMostlyRewritten = rewritten > keys / 2 || rewrittenBytes > liveBytes / 2;
  const isRewritten = rewritten > FREE_PAGES && isMostlyRewritten && bytes < CHANGES_PER_WRITE * liveBytes;
  return !isRewritten && hasScatteredAtMost(buffer, pages + FREE_PAGES);
}

function hasScatteredAtMost({ index }: WriteBuffer, countMax: number): boolean {
  if (index.size <= countMax) return true;
  let count = 0;
  for (let slot = 0; slot < index.end && count <= countMax; slot = index.next(slot))
    if (!index.isConsecutive(slot)) count++;
  return count <= countMax;
}
