/** Declares the tests of mutants. */
import { spawnSync } from 'node:child_process';
import { describe, expect, it } from 'vitest';
import { SEED } from '../seed.js';
import { applyEdits, ROOT, sourceOf } from './bundle.js';
import { ESCAPES } from './escapes.js';
import { catchMutant, mutationsOf, SEARCH_SEEDS } from './mutants.js';
import type { Edit, Mutation } from './mutation.js';
import type { Playable } from './playable.js';

/** Runs a file of unit tests, including its long ones, on the edited source, and returns the number of tests that fail. */
function failuresIn(test: string, edits: readonly Edit[]): number {
  const vitest = ['node_modules/vitest/vitest.mjs', 'run', '--config', 'test/sim/mutated.config.ts'];
  const { stdout, stderr } = spawnSync(process.execPath, [...vitest, '--reporter=json', test], {
    cwd: ROOT,
    env: { ...process.env, SHOALMQ_CASES: '1', SHOALMQ_EDITS: JSON.stringify(edits) },
    encoding: 'utf8',
  });
  expect(stdout, stderr).toContain('"numTotalTests"');
  const { numTotalTests, numFailedTests } = JSON.parse(stdout.slice(stdout.indexOf('{"num')));
  expect(numTotalTests, `the number of tests in ${test}`).toBeGreaterThan(0);
  return numFailedTests;
}

/** A mutant with neither a recorded run nor a unit test is played with this many new seeds. */
const TRIAL_SEEDS = 2;

export function itCatches(suite: string, mutation: Mutation): void {
  const { name, about, caught, edits } = mutation;
  it(`catches the mutant ${name}: ${about}`, async ({ skip }) => {
    const test = caught === undefined ? ESCAPES[name]?.test : undefined;
    if (test !== undefined) {
      expect(failuresIn(test, []), `failures in ${test} without the mutation`).toBe(0);
      expect(failuresIn(test, edits), `failures in ${test} with the mutation`).toBeGreaterThan(0);
      return;
    }
    const isTrial = caught === undefined;
    const finding = await (isTrial
      ? catchMutant(suite, mutation, TRIAL_SEEDS, SEED)
      : catchMutant(suite, mutation));
    skip(isTrial && finding === undefined, 'not caught, as escapes.ts says');
    if (finding === undefined)
      expect.fail(
        `${SEARCH_SEEDS} seeds missed it\nreplay: npm run sim -- --suite ${suite} --mutants ${name}`,
      );
    if (!finding.isRecorded)
      console.warn(
        `Record this run in ${name}: caught: { scenario: '${finding.scenario}', seed: ${finding.seed} }`,
      );
  });
}

/** Words that an edit may use although the edited file does not. */
const FOREIGN_WORDS = ['true', 'false', 'Set', 'VOTE_ANSWER', 'hashKeys', 'ended', 'members'];
const COMMENT = /\/\*[\s\S]*?\*\/|\/\/.*/g;

const wordsOf = (code: string) => code.match(/\b[A-Za-z]\w*/g) ?? [];

/** Checks cheaply that the edits of each mutant still apply to the source. */
export function describeAnchors(suite: string, scenarios: readonly Playable[]): void {
  describe(`the mutants of the suite ${suite}`, () => {
    const mutations = mutationsOf(suite);
    const names = scenarios.map(({ name }) => name);

    it.each(mutations)('$name fits the source', ({ scenario, caught, edits }) => {
      expect(names).toContain(scenario);
      expect(names).toContain(caught?.scenario ?? scenario);
      applyEdits(edits);
      // A name that was renamed in the source would make the mutant fail for the wrong reason.
      for (const { file, to } of edits) {
        const known = new Set([...FOREIGN_WORDS, ...wordsOf(sourceOf(file).replace(COMMENT, ''))]);
        expect(
          wordsOf(to).filter(word => !known.has(word)),
          `names that ${file}.ts does not use`,
        ).toEqual([]);
      }
    });

    it('have a recorded run, or are listed in escapes.ts', () => {
      expect(mutations.filter(({ name, caught }) => caught === undefined && !(name in ESCAPES))).toEqual([]);
    });

    it('have distinct names', () => {
      expect(new Set(mutations.map(({ name }) => name)).size).toBe(mutations.length);
      expect(mutations.length).toBeGreaterThanOrEqual(20);
    });
  });
}
