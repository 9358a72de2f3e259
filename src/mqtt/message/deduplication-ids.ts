import type { Random } from '../../base/env.js';
import { RETURNED_ID_MIN, WILL_ID_MIN } from '../../contract/will.js';

/** A thread remembers at least this many delivered deduplication ids, and at most twice as many. */
const KNOWN_MIN = 65_536;

/** Assigns deduplication ids, and remembers those of the messages that this thread has already delivered. */
export class DeduplicationIds {
  private last: number;
  private known = new Set<number>();
  private older = new Set<number>();

  constructor(random: Random) {
    this.last = WILL_ID_MIN + random.u32() * 2 ** 19 + (random.u32() >>> 13);
  }

  next(): number {
    return ++this.last;
  }

  nextReturned(): number {
    return RETURNED_ID_MIN + (this.next() % RETURNED_ID_MIN);
  }

  nextReplay(): number {
    return this.next() % RETURNED_ID_MIN;
  }

  /** Returns whether this thread has delivered the message with this id, and remembers the id. An id of 0 never repeats. */
  isRepeated(id: number): boolean {
    if (id === 0) return false;
    if (this.known.has(id) || this.older.has(id)) return true;
    if (this.known.size === KNOWN_MIN) [this.older, this.known] = [this.known, new Set()];
    this.known.add(id);
    return false;
  }
}
