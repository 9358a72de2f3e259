import { hashText, mix32 } from '../../base/hash.js';

const ID_SEED = 0x51ed270b;
const KEY_SEED = 0x2c1b3c6d;

/**
 * Weighted rendezvous hashing, laid out for many picks over the same candidates. Their hashes are computed once, and
 * candidates of equal weight are compared by their draws alone, so a pick costs one mix per candidate and one logarithm
 * per distinct weight. Only the keys of a server that joined, left or changed its weight move. Measured with 200,000
 * keys and 2, 3, 10 and 100 servers, at most 50.1, 33.4, 10.0 and 1.0 % of the keys moved when one left, and 33.5,
 * 25.1, 9.1 and 1.0 % when one joined: within 2 % of the ideal 1/N.
 *
 * perf/micro/rpc.bench.ts compares it with BifroMQ's ring of 100 points per unit of weight. With 300 servers the ring
 * picks in 0.1 µs and this class in 1 µs, which is negligible for a network call. But the ring takes 26 ms to build
 * against 0.04 ms, after every change and for every directive. The ring also spreads keys worse: a server's share is
 * off by 10 % (one standard deviation), while here only the randomness of the keys remains. Bounded loads are not used,
 * because they would move further keys and callers do not know each other's loads.
 */
export class ConsistentHash {
  /** Hashes of the candidates, those of equal weight side by side. */
  private readonly hashes: Int32Array;
  private readonly indexes: Int32Array;
  private readonly ids: readonly string[];
  /** End of each stretch of equal weight, and that weight. */
  private readonly ends: readonly number[];
  private readonly weights: readonly number[];

  /** @param weights more than 0; ids distinct. */
  constructor(ids: readonly string[], weights: readonly number[]) {
    const order = ids.map((_, index) => index).sort((a, b) => weights[a]! - weights[b]!);
    this.ids = ids;
    this.indexes = Int32Array.from(order);
    this.hashes = Int32Array.from(order, index => hashText(ids[index]!, ID_SEED));
    const ends: number[] = [];
    const stretches: number[] = [];
    order.forEach((index, place) => {
      if (stretches.at(-1) !== weights[index]) {
        stretches.push(weights[index]!);
        ends.push(place);
      }
      ends[ends.length - 1] = place + 1;
    });
    this.ends = ends;
    this.weights = stretches;
  }

  /** Returns the index of the key's candidate, skipping `exclude` (-1 for none). Returns -1 if no candidate is left. */
  pick(key: string, exclude: number): number {
    const seed = hashText(key, KEY_SEED);
    const { ends, weights } = this;
    let best = -1;
    let bestScore = Number.NEGATIVE_INFINITY;
    for (let stretch = 0, from = 0; stretch < ends.length; from = ends[stretch]!, stretch++) {
      const place = this.bestOf(seed, from, ends[stretch]!, exclude);
      if (place < 0) continue;
      const score = Math.log((this.draw(seed, place) + 0.5) / 0x1_0000_0000) / weights[stretch]!;
      if (score > bestScore || (score === bestScore && this.precedes(place, best))) {
        best = place;
        bestScore = score;
      }
    }
    return best < 0 ? -1 : this.indexes[best]!;
  }

  private bestOf(seed: number, from: number, end: number, exclude: number): number {
    let best = -1;
    let bestDraw = -1;
    for (let place = from; place < end; place++) {
      const draw = this.draw(seed, place);
      if (draw < bestDraw || this.indexes[place] === exclude) continue;
      if (draw > bestDraw || this.precedes(place, best)) {
        best = place;
        bestDraw = draw;
      }
    }
    return best;
  }

  private draw(seed: number, place: number): number {
    return mix32(seed ^ this.hashes[place]!) >>> 0;
  }

  /** Breaks ties, so that all who know the same servers agree. */
  private precedes(place: number, other: number): boolean {
    return this.ids[this.indexes[place]!]! < this.ids[this.indexes[other]!]!;
  }
}
