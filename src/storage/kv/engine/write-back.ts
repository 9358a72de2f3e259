/**
 * A *write-back* moves a frozen write buffer to the data file in key order, so that the changes to a page share its write.
 * It works in *steps* of one commit each.
 *
 * A step is bounded by its disk operations in the worst case: one for each *scattered* key, which may have a page to itself,
 * and one for each OPERATION_BYTES. Times only shrink it, because a rented volume is fast until its credit is used up.
 */
import type { ChangeSink, WriteBuffer } from './write-buffer.js';

/** So many operations take half of the shortest election time-out at 500 IOPS. */
const STEP_OPERATIONS = 256; // @tiny 2 16
const OPERATION_BYTES = 16 * 1024; // @tiny 512 4096
/** This bounds the CPU time of a step. */
const STEP_KEYS = 8192;
/** A commit of so few pages costs little more than any commit does. */
const FREE_PAGES = 8; // @tiny 0 2

export class WriteBack {
  readonly buffer: WriteBuffer;
  /** The slot of the first change that the data file lacks. */
  private slot = 0;
  private writtenKeys = 0;

  constructor(buffer: WriteBuffer) {
    this.buffer = buffer;
  }

  /** The share of the keys that the data file has. */
  get progress(): number {
    return this.writtenKeys / Math.max(1, this.buffer.keys);
  }

  /** Writes the changes of a step with a `share` of the full size, and calls `commit`. If that throws, the next call repeats them. */
  step(file: ChangeSink, share: number, commit: (isLast: boolean) => void): void {
    const { buffer } = this;
    const { index } = buffer;
    let [end, keys, operations] = [this.slot, 0, 0];
    while (end < index.end && keys < STEP_KEYS && operations < share * STEP_OPERATIONS) {
      operations +=
        (index.isConsecutive(end) ? 0 : 1) + buffer.sizeAt(index.positionAt(end)) / OPERATION_BYTES;
      end = index.next(end);
      keys++;
    }
    buffer.applyTo(file, this.slot, end);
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

/** Returns true if the scattered keys of a buffer dirty hardly more than `pages`, so that waiting would save little. */
export function isDense(buffer: WriteBuffer, pages: number): boolean {
  return hasScatteredAtMost(buffer, pages + FREE_PAGES);
}

function hasScatteredAtMost({ index }: WriteBuffer, countMax: number): boolean {
  if (index.size <= countMax) return true;
  let count = 0;
  for (let slot = 0; slot < index.end && count <= countMax; slot = index.next(slot))
    if (!index.isConsecutive(slot)) count++;
  return count <= countMax;
}
