import type { Connection } from './connection.js';

/** Ticks after which a link that stays full holds nobody any more. */
const LINK_TICKS = 2;

/** Connections that are not read, since what they sent last went to a ring or a link that is full. */
export class HeldReaders {
  private readonly forRing: Connection[] = [];
  private readonly forLink: Connection[] = [];
  private linkTicks = 0;

  /** Reading from this client stops until there is room; false if it stands still already. */
  hold(connection: Connection, isRingFull: boolean): boolean {
    if (!connection.holdForRing()) return false;
    if (isRingFull) this.forRing.push(connection);
    else this.forLink.push(connection);
    return true;
  }

  /** The rings have room again. */
  releaseFromRings(): void {
    for (const connection of this.forRing.splice(0)) connection.releaseFromRing();
  }

  /** A link has room again, or has held them for long enough. */
  releaseFromLinks(): void {
    this.linkTicks = 0;
    for (const connection of this.forLink.splice(0)) connection.releaseFromRing();
  }

  tick(): void {
    if (this.forLink.length > 0 && ++this.linkTicks > LINK_TICKS) this.releaseFromLinks();
  }
}
