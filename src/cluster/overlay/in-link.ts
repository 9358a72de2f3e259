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

  /**
   * Switches to a message's epoch if it is newer. It returns false for an older epoch, which the sender has abandoned.
   */
  enter(epoch: number): boolean {
    if (epoch < this.epoch) return false;
    if (epoch === this.epoch) return true;
    this.epoch = epoch;
    this.next = 1;
    return true;
  }

  /** Accepts a message if it is the next in order, and returns whether it was. */
  take(sequence: number): boolean {
    if (sequence !== this.next) return false;
    this.next++;
    return true;
  }
}
