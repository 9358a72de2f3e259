/** A range that takes longer than this for a batch, beyond its usual time, is overloaded. That is half an election time-out. */
const SLOW_MS = 500;
/** The window is then sized so that a batch waits about this long. */
const TARGET_MS = 200;
/** A longer time is never put down to the distance of the leader. */
const USUAL_MS_MAX = 300;
const INITIAL_BYTES = 384 * 1024; // @tiny 256 8192

/**
 * Bounds the bytes that a proposal queue has in flight by what its range can write in a moment. A replica flushes all entries
 * that it has received at once, and sends no heartbeat meanwhile, so megabytes on a slow disk would cause an election. The
 * rest waits in the queue instead, which slows down the publishers. While the range is fast, a full window doubles with each
 * round trip.
 */
export class SendWindow {
  bytes = INITIAL_BYTES;
  /** The shortest time that a batch has taken on this route, which a distant leader needs in any case. */
  private usualMs = USUAL_MS_MAX;
  private route = '';

  /** Takes the measures of an applied batch. `inFlightBytes` were under way when it was sent, including its own `bytes`. */
  applied(route: string, bytes: number, inFlightBytes: number, tookMs: number): void {
    this.usualMs = Math.min(route === this.route ? this.usualMs : USUAL_MS_MAX, tookMs);
    this.route = route;
    const waitedMs = tookMs - this.usualMs;
    if (waitedMs > SLOW_MS) this.bytes = (inFlightBytes * TARGET_MS) / waitedMs;
    else if (waitedMs < TARGET_MS && 2 * inFlightBytes >= this.bytes) this.bytes += bytes;
  }
}
