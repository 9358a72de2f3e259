/** A reader is slow when it has lost this much time, as on the live path (connection/overflow-budget.ts). */
const LAG_MS_MAX = 10_000;
/** A slow reader gets only the QoS 0 messages that are younger than this. */
const FRESH_MS = 1000;

/**
 * Notices that a returning client will never catch up with its queue. Its *lag* grows while messages wait for
 * the client, and shrinks by the time that lies between the messages that it gets. So neither the size of the
 * backlog nor a slow store makes a reader slow.
 */
export class ReaderLag {
  isSlow = false;
  private lagMs = 0;
  private newestPublishedMs: number | undefined;
  /** The monotonic time since which a message has waited for the client, if one does. */
  private blockedSinceMs: number | undefined;

  setBlocked(isBlocked: boolean, nowMs: number): void {
    this.lagMs += nowMs - (this.blockedSinceMs ?? nowMs);
    this.blockedSinceMs = isBlocked ? nowMs : undefined;
  }

  /** Returns whether to send a QoS 0 message that was queued after the client had returned. */
  admits(publishedAtMs: number, clusterMs: number): boolean {
    const previousMs = this.newestPublishedMs;
    this.newestPublishedMs = Math.max(previousMs ?? 0, publishedAtMs);
    this.lagMs =
      previousMs === undefined ? 0 : Math.max(0, this.lagMs - (this.newestPublishedMs - previousMs));
    this.isSlow ||= this.lagMs > LAG_MS_MAX;
    return !this.isSlow || clusterMs - publishedAtMs < FRESH_MS;
  }
}
