/**
 * The code that a tiny build (tiny.ts) calls: it draws the size of each bound, and records the branches that find a bound
 * reached. Every thread of every node loads its own copy, and all draw the same sizes.
 */
import { appendFileSync } from 'node:fs';
import { SeededRandom } from '../sim/random.js';

/** The simulator passes each run's seed to its script. A real node finds the seed in its environment. */
declare const TINY_SEED: number | undefined;

const { SHOALMQ_TINY, SHOALMQ_TINY_ONLY = '', SHOALMQ_REACHED } = process.env;
const reachedBranches = new Set<string>();

/**
 * Returns the size of a bound under a seed, or undefined if it keeps its size. The draw depends only on the seed and the
 * bound's name. A small ring can keep a large batch from ever filling, so some seeds shrink only a few bounds.
 */
export function drawSize(seed: number, bound: string, sizes: readonly number[]): number | undefined {
  const share = new SeededRandom(seed).fork('tiny share').pick([0.25, 0.5, 0.9]);
  const random = new SeededRandom(seed).fork(bound);
  return random.chance(share) && new RegExp(SHOALMQ_TINY_ONLY).test(bound) ? random.pick(sizes) : undefined;
}

export function sizeOf(bound: string, sizes: readonly number[], usual: number): number {
  return drawSize(typeof TINY_SEED === 'number' ? TINY_SEED : Number(SHOALMQ_TINY), bound, sizes) ?? usual;
}

export function reached(branch: string): void {
  if (SHOALMQ_REACHED === undefined || reachedBranches.has(branch)) return;
  reachedBranches.add(branch);
  appendFileSync(SHOALMQ_REACHED, `${branch}\n`);
}

/** Wraps a comparison with a bound. `whenFull` is its result once the bound is reached. */
export function compared(branch: string, whenFull: boolean, result: boolean): boolean {
  if (result === whenFull) reached(branch);
  return result;
}

/** Replaces a `Math.min` whose argument number `at` is a bound. */
export function limited(branch: string, at: number, ...values: number[]): number {
  const least = Math.min(...values);
  if (least === values[at]) reached(branch);
  return least;
}
