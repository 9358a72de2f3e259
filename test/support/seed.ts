/**
 * The one source of randomness in tests. The seed is fixed, so that a test gives the same verdict on every commit. Only
 * `npm run fuzz` draws new seeds, and passes them in `SHOALMQ_SEED`.
 */
import { SeededRandom } from './sim/random.js';

const FIXED_SEED = 240_950_976;

export const SEED = Number(process.env.SHOALMQ_SEED ?? FIXED_SEED);
if (!Number.isSafeInteger(SEED) || SEED < 0)
  throw new Error(`SHOALMQ_SEED must be a whole number, but is "${process.env.SHOALMQ_SEED}"`);

export const CASES = Number(process.env.SHOALMQ_CASES ?? 1);

/** Returns a generator that depends only on the seed and on `name`, not on the tests that ran before. */
export function randomFor(name: string): SeededRandom {
  return new SeededRandom(SEED).fork(name);
}

/** Scales the number of generated cases. The release tests play the sample, `npm test` a fifth, and `npm run fuzz` ten times as many. */
export function cases(sample: number): number {
  return Math.ceil(sample * CASES);
}

/** Returns the size or the duration of a load: `brief` in the tests, and `full` in `npm run fuzz`. */
export function sized(brief: number, full: number): number {
  return CASES > 1 ? full : brief;
}
