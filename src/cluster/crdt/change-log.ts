import type { Dot } from './origin.js';

/** The update made by one call. It is sent as a whole, so that no replica sees a key between its old and new value. */
export interface News {
  /** The dots that became live. */
  readonly dots: readonly Dot[];
  /** The dropped dots, as triples `replica, from, to`. */
  readonly dropped: readonly number[];
  /** The bit of the neighbour that sent the update, or 0 if it did not come from a neighbour. */
  readonly sourceBit: number;
}

/** The log of updates, numbered from 0. Each neighbour has a cursor to the next update that it must be sent. */
export class ChangeLog {
  /** The number that the next update will get. */
  end = 0;
  private items: News[] = [];

  /** The number of the oldest update that is still held. */
  get start(): number {
    return this.end - this.items.length;
  }

  get length(): number {
    return this.items.length;
  }

  append(dots: readonly Dot[], dropped: readonly number[], sourceBit: number): void {
    this.items.push({ dots, dropped, sourceBit });
    this.end++;
  }

  at(position: number): News {
    return this.items[position - this.start]!;
  }

  /** Drops the updates before `position`. */
  trim(position: number): void {
    const count = position - this.start;
    if (count <= 0) return;
    if (count === this.items.length) this.items = [];
    else this.items.splice(0, count);
  }
}
