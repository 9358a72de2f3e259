import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { WeightedRoundRobin } from '../../../../src/cluster/rpc/weighted-round-robin.js';

/** Picks per index. */
function counts(picks: number, size: number, pick: () => number): number[] {
  const of = new Array<number>(size).fill(0);
  for (let i = 0; i < picks; i++) of[pick()]!++;
  return of;
}

const weightLists = fc.array(fc.integer({ min: 1, max: 10 }), { minLength: 1, maxLength: 40 });

describe('weighted round robin', () => {
  it('serves each exactly by its weight in every cycle', async () => {
    await fc.assert(
      fc.property(weightLists, fc.nat(), (weights, start) => {
        const balancer = new WeightedRoundRobin(weights, start);
        const cycle = weights.reduce((sum, weight) => sum + weight, 0);
        for (let i = 0; i < 3; i++)
          expect(counts(cycle, weights.length, () => balancer.pick())).toEqual(weights);
      }),
    );
  });

  it('spreads the turns of each evenly over the cycle', () => {
    const weights = [5, 1, 1, 1, 1, 1];
    const balancer = new WeightedRoundRobin(weights, 0);
    const turns = Array.from({ length: 100 }, () => balancer.pick());
    for (let at = 0; at < turns.length - 4; at++) {
      const heavy = turns.slice(at, at + 4).filter(index => index === 0).length;
      expect(heavy).toBeGreaterThanOrEqual(1);
      expect(heavy).toBeLessThanOrEqual(3);
    }
  });
});
