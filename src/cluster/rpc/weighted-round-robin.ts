/** Candidates of one weight, served in turn. */
interface Ring {
  readonly members: readonly number[];
  /** Weight of all of them together. */
  readonly weight: number;
  next: number;
  /** The current weight, in the terms of smooth weighted round robin. */
  current: number;
}

/**
 * Smooth weighted round robin, as in nginx: in each round every candidate gains its weight, and the highest one is
 * picked and loses the sum of all weights. So each cycle serves every candidate in proportion to its weight, evenly
 * spread.
 *
 * That costs O(n) per pick. There are few distinct weights, so candidates of equal weight share one counter and take
 * turns, which makes a pick O(number of distinct weights).
 */
export class WeightedRoundRobin {
  private readonly rings: Ring[];
  private readonly total: number;

  /**
   * @param weights more than 0, at least one.
   * @param start spreads callers that begin at the same time: any integer of at least 0.
   */
  constructor(weights: readonly number[], start: number) {
    const byWeight = new Map<number, number[]>();
    for (const [index, weight] of weights.entries()) byWeight.getOrInsert(weight, []).push(index);
    this.rings = [...byWeight].map(([weight, members]) => ({
      members,
      weight: weight * members.length,
      next: start % members.length,
      current: 0,
    }));
    this.total = this.rings.reduce((sum, ring) => sum + ring.weight, 0);
  }

  /** Index of a candidate. */
  pick(): number {
    const { rings } = this;
    let best = rings[0]!;
    for (const ring of rings) {
      ring.current += ring.weight;
      if (ring.current > best.current) best = ring;
    }
    best.current -= this.total;
    const index = best.members[best.next]!;
    best.next = (best.next + 1) % best.members.length;
    return index;
  }
}
