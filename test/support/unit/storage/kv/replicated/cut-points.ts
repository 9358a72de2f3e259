import { cases, SEED } from '../../../../seed.js';

/**
 * Returns the transactions from `first` to `last` at which a test crashes a store. A test plays every fourth one,
 * starting where the seed says, and the search plays all.
 */
export function cutPoints(first: number, last: number): number[] {
  const stride = Math.ceil(4 / cases(1));
  const points: number[] = [];
  for (let at = first + (SEED % stride); at <= last; at += stride) points.push(at);
  return points;
}
