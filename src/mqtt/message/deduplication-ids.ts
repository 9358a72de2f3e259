import type { Random } from '../../base/env.js';
import { RETURNED_ID_MIN, WILL_ID_MIN } from '../../contract/will.js';
import { Subscription } from './subscription.js';

/** A thread remembers at least this many delivered deduplication ids, and at most twice as many. */
const KNOWN_MIN = 65_536;

/** Assigns deduplication ids, and remembers those of the messages that this thread has already delivered. */
export class DeduplicationIds {
  private last: number;
  /** For each id, the number of the newest subscription at its last delivery. */
  private known = new Map<number, number>();
  private older = new Map<number, number>();

  constructor(random: Random) {
    this.last = WILL_ID_MIN + random.u32() * 2 ** 19 + (random.u32() >>> 13);
  }

  next(): number {
    return ++this.last;
  }

  nextReturned(): number {
    return RETURNED_ID_MIN + (this.next() % RETURNED_ID_MIN);
  }

  /**
   * Notes the delivery of the message with this id. For a repeat, it returns the number of the newest subscription that
   * existed at the previous delivery. An id of 0 never repeats.
   */
  noteDelivery(id: number): number | undefined {
    if (id === 0) return undefined;
    const served = this.known.get(id) ?? this.older.get(id);
    if (this.known.size === KNOWN_MIN) [this.older, this.known] = [this.known, new Map()];
    this.known.set(id, Subscription.lastNumber);
    return served;
  }
}
