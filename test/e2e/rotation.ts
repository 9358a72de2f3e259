import { randomFor } from '../seed.js';

/** The options of a test or suite that decide whether `npm test` and CI run it. */
export interface Tier {
  readonly tags?: 'long';
}

export const LONG: Tier = { tags: 'long' };
/** The options of a test in test/long that every run of CI plays (`npm run test:smoke`). */
export const SMOKE = { tags: 'smoke' } as const;

/**
 * Pairs each variant of a slow test with its test options. The seed picks one variant for CI, and the others get
 * the tag `long`. Each `name` makes an independent pick.
 *
 *     for (const [transport, tier] of rotate('slow consumer', TRANSPORTS)) it(`over ${transport}`, tier, ...);
 */
export function rotate<const T>(name: string, variants: readonly T[]): [T, Tier][] {
  const picked = randomFor(name).below(variants.length);
  return variants.map((variant, index) => [variant, index === picked ? {} : LONG]);
}
