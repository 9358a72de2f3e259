/**
 * Declares the tests of a simulation suite from its plan (plans.ts): a few brief runs, and one
 * that is played twice. `npm run fuzz` plays all variants at their full length. The release tests play the mutants.
 */
import { describe, expect, it } from 'vitest';
import { LONG } from '../e2e/tiers.js';
import { SEED } from '../seed.js';
import { loadSuite } from './bundle.js';
import { catchMutant, MUTABLE_SUITES, mutationsOf, SEARCH_SEEDS } from './mutants.js';
import { PLANS } from './plans.js';
import { flagsOf, type Playable, playRun, type Run } from './playable.js';
import { mustHold, mustRepeat } from './replay.js';

function itHolds(suite: string, scenarios: readonly Playable[], run: Run): void {
  const size = run.hosts === undefined ? '' : ` on ${run.hosts} hosts`;
  it(`${run.scenario}${size}, seed ${run.seed}`, async () =>
    mustHold(await playRun(scenarios, run), flagsOf(suite, run)));
}

/** Declares the tests of a suite, and returns its scenarios. */
export async function describeSuite(suite: string): Promise<readonly Playable[]> {
  const { variants, always = [], briefRuns, repeated } = PLANS[suite]!;
  const scenarios = await loadSuite(suite, [], repeated.isTiny);

  describe(`the suite ${suite}`, () => {
    const cheap = variants(scenarios).filter(({ isLong }) => isLong !== true);
    const picked = Array.from({ length: briefRuns }, (_, at) => cheap[(SEED + at) % cheap.length]!);
    const fixed = always.map(name => cheap.find(({ scenario }) => scenario === name)!);
    for (const [at, { brief, ...variant }] of [...picked, ...fixed].entries())
      itHolds(suite, scenarios, { ...variant, ...brief, seed: SEED + at });

    it('repeats a run from its seed to the last line of the trace', repeated.isLong ? LONG : {}, () =>
      mustRepeat(seed => playRun(scenarios, { ...repeated, seed })),
    );

    if (MUTABLE_SUITES.includes(suite))
      it('has the scenario of each mutant', () => {
        for (const { scenario } of mutationsOf(suite))
          expect(scenarios.map(({ name }) => name)).toContain(scenario);
      });

    for (const mutation of MUTABLE_SUITES.includes(suite) ? mutationsOf(suite) : [])
      it(`catches the mutant ${mutation.name}`, LONG, async () => {
        expect(await catchMutant(suite, mutation, SEED, SEARCH_SEEDS)).toBeDefined();
      });
  });
  return scenarios;
}
