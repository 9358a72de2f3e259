/** The options of a test or suite that decide which commands run it. vitest.config.ts defines the tags. */
export interface Tier {
  readonly tags?: 'slow' | 'long' | 'smoke';
}

/** CI runs the test, and `npm test` does not. */
export const SLOW: Tier = { tags: 'slow' };
/** Only the release tests run the test. */
export const LONG: Tier = { tags: 'long' };
/** CI runs the test although it is in test/long. */
export const SMOKE = { tags: 'smoke' } as const;

/**
 * Pairs each variant of a test with its options. `npm test` runs the variant at the index `quick`, and CI runs all.
 *
 *     for (const [transport, tier] of oneQuick(TRANSPORTS)) it(`over ${transport}`, tier, ...);
 */
export function oneQuick<const T>(variants: readonly T[], quick = 0): [T, Tier][] {
  return variants.map((variant, index) => [variant, index === quick % variants.length ? {} : SLOW]);
}
