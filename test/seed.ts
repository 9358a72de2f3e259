/**
 * The one source of randomness in tests. The seed is `SHOALMQ_SEED`, or else the first digits of the commit's hash: a
 * commit always plays the same cases, and every new commit plays others. `setup.ts` prints it when a test fails.
 */
import { execFileSync } from 'node:child_process';
import { SeededRandom } from './sim/random.js';

/** Seven hexadecimal digits leave room to count further seeds up from this one within 31 bits. */
const HASH_DIGITS = 7;

function commitSeed(): number {
  try {
    const hash = execFileSync('git', ['rev-parse', 'HEAD'], { encoding: 'utf8', stdio: 'pipe' });
    return Number.parseInt(hash.slice(0, HASH_DIGITS), 16);
  } catch {
    return 1; // an archive of the source has no commit
  }
}

// Child processes inherit the variable, so one run has one seed.
process.env.SHOALMQ_SEED ??= String(commitSeed());

export const SEED = Number(process.env.SHOALMQ_SEED);
if (!Number.isSafeInteger(SEED) || SEED < 0)
  throw new Error(`SHOALMQ_SEED must be a whole number, but is "${process.env.SHOALMQ_SEED}"`);

/** Returns a generator that depends only on the seed and on `name`, not on the tests that ran before. */
export function randomFor(name: string): SeededRandom {
  return new SeededRandom(SEED).fork(name);
}

/** Scales the number of generated cases. `npm test` plays a sample, and `npm run test:long` ten times as many. */
export function cases(sample: number): number {
  return Math.ceil(sample * Number(process.env.SHOALMQ_CASES ?? 1));
}
