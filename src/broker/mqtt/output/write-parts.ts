import { NO_BYTES } from '../../../common/base/bytes.js';

/**
 * Makes the views that are the parts of a write. The receivers of a broadcast have equal parts, so each view is
 * remembered for the next write.
 */
export class WriteParts {
  private readonly last: { source: Buffer; start: number; view: Buffer }[] = [];

  /** Returns `length` bytes of `source` as the part at `index`. The indexes of a write count up from 0. */
  view(index: number, source: Buffer, start: number, length: number): Buffer {
    const part = (this.last[index] ??= { source: NO_BYTES, start: 0, view: NO_BYTES });
    if (part.source !== source || part.start !== start || part.view.length !== length) {
      part.source = source;
      part.start = start;
      part.view = length === source.length ? source : source.subarray(start, start + length);
    }
    return part.view;
  }

  /** Lets go of all buffers. */
  clear(): void {
    if (this.last.length > 0) this.last.length = 0;
  }
}
