/**
 * Declares the tests of a simulation suite from its plan (plans.ts). Every run is a test of its own, and counts its seed from
 * the commit's seed (test/seed.ts).
 *
 * | tier                   | plays                                                                               |
 * | `npm test`             | round 0, the cheap fixed cases, and the check of the mutants' anchors               |
 * | `SHOALMQ_SIM_ROUNDS=n` | the rounds 1 to n in place of round 0                                               |
 * | the files in long/     | every variant with all its seeds, the expensive fixed cases, and every mutant       |
 *
 * A round takes the next `runsPerRound` variants from a circular list. The seed decides where the first round starts, so
 * successive commits cover the variants that one round leaves out.
 */
import { readdirSync } from 'node:fs';
import { describe, it } from 'vitest';
import { SEED } from '../seed.js';
import { loadSuite } from './bundle.js';
import { describeAnchors, itCatches } from './mutant-tests.js';
import { MUTABLE_SUITES, mutationsOf } from './mutants.js';
import { PLANS } from './plans.js';
import { flagsOf, type Playable, playRun, type Run } from './playable.js';
import { mustHold, mustRepeat } from './replay.js';

const FURTHER_ROUNDS = Number(process.env.SHOALMQ_SIM_ROUNDS ?? 0);
if (!Number.isInteger(FURTHER_ROUNDS) || FURTHER_ROUNDS < 0)
  throw new Error(`SHOALMQ_SIM_ROUNDS must be a whole number, but is "${process.env.SHOALMQ_SIM_ROUNDS}"`);

/** The seeds of the long tier start this far above those of the rounds, so that it repeats none of their runs. */
const LONG_SEED_OFFSET = 100_000;

function itHolds(suite: string, scenarios: readonly Playable[], run: Run, title?: string): void {
  const size = run.hosts === undefined ? '' : ` on ${run.hosts} hosts`;
  it(title ?? `${run.scenario}${size}, seed ${run.seed}`, () =>
    mustHold(playRun(scenarios, run), flagsOf(suite, run)),
  );
}

/** Returns a function for each fixed case of one tier, which declares its test. */
function fixedCases(suite: string, scenarios: readonly Playable[], isLong: boolean): (() => void)[] {
  const { regressions, repeated } = PLANS[suite]!;
  const isInTier = (run: { readonly isLong?: boolean }) => (run.isLong ?? false) === isLong;
  const cases = regressions
    .filter(isInTier)
    .map(run => () => itHolds(suite, scenarios, run, `regression: ${run.fault}`));
  if (isInTier(repeated))
    cases.push(() =>
      it('repeats a run from its seed to the last line of the trace', () =>
        mustRepeat(seed => playRun(scenarios, { ...repeated, seed }))),
    );
  return cases;
}

/** Declares the tests of `npm test` and of the further rounds. Returns the suite's scenarios. */
export async function describeSuite(suite: string): Promise<readonly Playable[]> {
  const scenarios = await loadSuite(suite);
  const { variants, runsPerRound } = PLANS[suite]!;

  describe(`the suite ${suite}, with new seeds`, () => {
    const circle = variants(scenarios).filter(({ isLong }) => isLong !== true);
    const first = FURTHER_ROUNDS === 0 ? 0 : runsPerRound;
    for (let seed = SEED + first; seed < SEED + (FURTHER_ROUNDS + 1) * runsPerRound; seed += 1) {
      const { brief, ...variant } = circle[seed % circle.length]!;
      itHolds(suite, scenarios, { ...variant, ...brief, seed });
    }
  });

  const cheap = fixedCases(suite, scenarios, false);
  if (cheap.length > 0)
    describe(`the suite ${suite}`, () => {
      for (const declare of cheap) declare();
    });

  if (MUTABLE_SUITES.includes(suite)) describeAnchors(suite, scenarios);
  return scenarios;
}

/**
 * Declares the long tests of the file `long/<suite>-<n>.test.ts` at `url`. The long tests of a suite are dealt out over all
 * its files there, because CI plays only whole files. Add a file when those of a suite take over two minutes each.
 */
export async function describeLongPart(url: string): Promise<void> {
  const [file, suite] = /([a-z]+)-\d+\.test\.ts$/.exec(url) as unknown as [string, string];
  const files = readdirSync(new URL('.', url))
    .filter(name => name.startsWith(`${suite}-`))
    .sort();
  const scenarios = await loadSuite(suite);
  const tests = fixedCases(suite, scenarios, true);
  let seed = SEED + LONG_SEED_OFFSET;
  for (const variant of PLANS[suite]!.variants(scenarios))
    for (let left = variant.seeds; left > 0; left -= 1) {
      const run = { ...variant, seed: seed++ };
      tests.push(() => itHolds(suite, scenarios, run));
    }
  if (MUTABLE_SUITES.includes(suite))
    for (const mutation of mutationsOf(suite)) tests.push(() => itCatches(suite, mutation));

  describe(`the suite ${suite}, at length`, { tags: 'long' }, () => {
    for (let at = files.indexOf(file); at < tests.length; at += files.length) tests[at]!();
  });
}
