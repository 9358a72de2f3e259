import { DATE_ERROR_MS } from '../../../common/base/dates.js';

/** The clock of a node counts for this long after its last packet. */
const HEARD_MS = 60_000;

/**
 * Finds the date on which the wall clocks of a cluster agree, which is their median. One node with a wrong clock
 * therefore misdates nothing. Each clock is known by how far it is ahead of cluster time.
 */
export class WallClocks {
  /** The other nodes by their addresses, so that a restarted one does not count twice. */
  private readonly others = new Map<string, { readonly aheadMs: number; readonly heardMs: number }>();

  get hasOthers(): boolean {
    return this.others.size > 0;
  }

  /** `elapsedMs` is a monotonic time, here and below. */
  hear(address: string, aheadMs: number, elapsedMs: number): void {
    this.others.set(address, { aheadMs, heardMs: elapsedMs });
  }

  /** Forgets the other nodes, because their offsets refer to a time that this node has left. */
  clear(): void {
    this.others.clear();
  }

  /**
   * Returns the offset that dates should have, given that of this node's clock and the one that they have now. It stays
   * the same as long as half of the clocks support it.
   */
  agreedAheadMs(ownMs: number, presentMs: number, elapsedMs: number): number {
    const { others } = this;
    for (const [address, { heardMs }] of others) if (elapsedMs - heardMs > HEARD_MS) others.delete(address);
    const all = [ownMs, ...Array.from(others.values(), ({ aheadMs }) => aheadMs)].sort((a, b) => a - b);
    const [lowerMs, upperMs] = [all[(all.length - 1) >> 1]!, all[all.length >> 1]!];
    const medianMs = Math.min(Math.max(presentMs, lowerMs), upperMs);
    if (Math.abs(medianMs - presentMs) < DATE_ERROR_MS) return presentMs;
    return Math.abs(medianMs) < DATE_ERROR_MS ? 0 : Math.round(medianMs);
  }
}
