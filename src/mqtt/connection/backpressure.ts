import type { Connection } from './connection.js';

/** Connections that wait for a link are resumed after this many ticks, even if the link is still full. */
const LINK_TICKS = 2;

/** The connections whose reading is paused because their last input went to a full ring or link. */
export class PausedConnections {
  private readonly forRing: Connection[] = [];
  private readonly forLink: Connection[] = [];
  private linkTicks = 0;

  /**
   * Pauses a connection until the ring or link has drained. Returns false if it is already paused for that, or closed.
   */
  pause(connection: Connection, isRingFull: boolean): boolean {
    if (!connection.pauseForBackpressure()) return false;
    if (isRingFull) this.forRing.push(connection);
    else this.forLink.push(connection);
    return true;
  }

  /** Resumes the connections that waited for the rings to drain. */
  resumeAfterRings(): void {
    for (const connection of this.forRing.splice(0)) connection.resumeAfterBackpressure();
  }

  /** Resumes the connections that waited for a link, because it has drained or the wait has timed out. */
  resumeAfterLinks(): void {
    this.linkTicks = 0;
    for (const connection of this.forLink.splice(0)) connection.resumeAfterBackpressure();
  }

  tick(): void {
    if (this.forLink.length > 0 && ++this.linkTicks > LINK_TICKS) this.resumeAfterLinks();
  }
}
