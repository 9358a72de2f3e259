import { partitionPoint } from '../../common/base/search.js';
import type { Entry } from './message.js';
import { rangesAdd, rangesCover } from './ranges.js';

/** A write that is or was live. It is a shared object, so that every holder sees when it is dropped. */
export class Dot {
  readonly entry: Entry;
  /** The hash of the key, as an int32. */
  readonly hash: number;
  isLive = true;
  /** Bits of the neighbours that are known to have seen it; see neighbour.ts. */
  knownBy = 0;
  nextOfKey: Dot | undefined;
  nextInBucket: Dot | undefined;

  constructor(entry: Entry, hash: number) {
    this.entry = entry;
    this.hash = hash;
    this.nextOfKey = undefined;
    this.nextInBucket = undefined;
  }
}

/** One map's knowledge of one replica's writes. */
export class Origin {
  /** The live dots, sorted by counter. */
  readonly dots: Dot[];
  /** Counters of the dots that live or were dropped, as ranges. */
  readonly seen: number[];

  constructor(dots: Dot[], seen: number[]) {
    this.dots = dots;
    this.seen = seen;
  }

  live(counter: number): Dot | undefined {
    const dot = this.dots[this.position(counter)];
    return dot !== undefined && dot.entry.counter === counter ? dot : undefined;
  }

  /** Returns whether a counter was seen. A live dot counts even if `seen` has been trimmed past it. */
  hasSeen(counter: number): boolean {
    return rangesCover(this.seen, counter, counter) || this.live(counter) !== undefined;
  }

  add(dot: Dot): void {
    const { counter } = dot.entry;
    this.dots.splice(this.position(counter), 0, dot);
    rangesAdd(this.seen, counter, counter);
  }

  /**
   * Removes and returns the live dots in `[from, to]`, and marks the range as seen. It returns undefined if nothing
   * changes.
   */
  drop(from: number, to: number): Dot[] | undefined {
    const start = this.position(from);
    const end = this.position(to + 1);
    if (start === end && rangesCover(this.seen, from, to)) return undefined;
    rangesAdd(this.seen, from, to);
    return this.dots.splice(start, end - start);
  }

  /** Index of the first live dot whose counter is not below `counter`. */
  private position(counter: number): number {
    return partitionPoint(this.dots, ({ entry }) => entry.counter < counter);
  }
}
