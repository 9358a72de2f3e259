/** Unordered messages may be reordered by this many places, a multiple of 32. Older ones are dropped as duplicates. */
const WINDOW = 256;

/**
 * The receiving end of a link. It is kept after the sender leaves the view, so that a returning sender causes no
 * duplicates.
 */
export class InLink {
  /** The sender's epoch, or 0 before its first message. */
  epoch = 0;
  /** The next sequence number in order. */
  next = 1;
  /** True if an acknowledgement is pending. */
  isAckDue = false;
  /** Acknowledgements by datagram seem to be lost: until then they go by stream. */
  streamUntilMs = Number.NEGATIVE_INFINITY;
  private highest = 0;
  private seen: Uint32Array | undefined;

  /**
   * Switches to a message's epoch if it is newer. It returns false for an older epoch, which the sender has abandoned.
   */
  enter(epoch: number): boolean {
    if (epoch < this.epoch) return false;
    if (epoch === this.epoch) return true;
    this.epoch = epoch;
    this.next = 1;
    this.highest = 0;
    this.seen?.fill(0);
    return true;
  }

  /** Accepts a reliable message if it is the next in order, and returns whether it was. */
  take(sequence: number): boolean {
    if (sequence !== this.next) return false;
    this.next++;
    return true;
  }

  /** Returns whether an unordered message is new, using a bitmap that slides with the highest number. */
  takeUnordered(number: number): boolean {
    this.seen ??= new Uint32Array(WINDOW / 32);
    const { seen } = this;
    if (number <= this.highest - WINDOW) return false;
    if (number > this.highest) {
      if (number - this.highest >= WINDOW) seen.fill(0);
      else for (let at = this.highest + 1; at <= number; at++) seen[slot(at)]! &= ~bit(at);
      this.highest = number;
    } else if ((seen[slot(number)]! & bit(number)) !== 0) return false;
    seen[slot(number)]! |= bit(number);
    return true;
  }
}

function slot(number: number): number {
  return Math.floor((number % WINDOW) / 32);
}

function bit(number: number): number {
  return 1 << (number % 32);
}
