import type { Random } from '../../../common/base/env.js';
import { RETURNED_ID_MIN, WILL_ID_MIN } from '../../../common/contract/will.js';

/** A thread remembers at least this many delivered deduplication ids, and at most twice as many. */
const KNOWN_MIN = 65_536;
/** Ids mostly arrive in sequence, so neighbours share an entry, which has one bit for each. */
const IDS_PER_ENTRY = 16;

/**
 * Assigns deduplication ids, and remembers those of the messages that this thread has already delivered. The range of an id
 * tells the kind of its message:
 *
 * | ids | messages | from |
 * | --- | --- | --- |
 * | below `RETURNED_ID_MIN` | statuses that are resent after an outage | `nextResent` |
 * | from `RETURNED_ID_MIN` | messages that a member has returned to its shared group | `nextReturned` |
 * | from `WILL_ID_MIN` | wills, delayed messages and all others | `next` |
 */
export class DeduplicationIds {
  private last: number;
  private known = new Map<number, number>();
  private older = new Map<number, number>();
  private knownCount = 0;

  constructor(random: Random) {
    this.last = WILL_ID_MIN + random.u32() * 2 ** 19 + (random.u32() >>> 13);
  }

  next(): number {
    return ++this.last;
  }

  nextReturned(): number {
    return RETURNED_ID_MIN + (this.next() % RETURNED_ID_MIN);
  }

  nextResent(): number {
    return this.next() % RETURNED_ID_MIN;
  }

  /** Returns whether this thread has delivered the message with this id, and remembers the id. An id of 0 never repeats. */
  isRepeated(id: number): boolean {
    if (id === 0) return false;
    const entry = Math.floor(id / IDS_PER_ENTRY);
    const bit = 1 << (id - entry * IDS_PER_ENTRY);
    if ((((this.known.get(entry) ?? 0) | (this.older.get(entry) ?? 0)) & bit) !== 0) return true;
    if (this.knownCount === KNOWN_MIN) [this.older, this.known, this.knownCount] = [this.known, new Map(), 0];
    this.known.set(entry, (this.known.get(entry) ?? 0) | bit);
    this.knownCount++;
    return false;
  }
}
