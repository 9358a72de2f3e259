/** Declares the tests of mutants. */
import { describe, expect, it } from 'vitest';
import { SEED } from '../seed.js';
import { applyEdits, sourceOf } from './bundle.js';
import { catchMutant, mutationsOf, SEARCH_SEEDS } from './mutants.js';
import type { Mutation } from './mutation.js';
import type { Playable } from './playable.js';

export function itCatches(suite: string, mutation: Mutation): void {
  const { name, about } = mutation;
  it(`catches the mutant ${name}: ${about}`, async () => {
    const replay = `npm run sim -- --suite ${suite} --mutants ${name} --seed ${SEED}`;
    const finding = await catchMutant(suite, mutation, SEED);
    expect(finding, `${SEARCH_SEEDS} seeds missed it\nreplay: ${replay}`).toBeDefined();
  });
}

/** Words that an edit may use although the edited file does not. */
const FOREIGN_WORDS = ['true', 'false', 'Set', 'VOTE_ANSWER', 'hashKeys', 'ended'];
const COMMENT = /\/\*[\s\S]*?\*\/|\/\/.*/g;

const wordsOf = (code: string) => code.match(/\b[A-Za-z]\w*/g) ?? [];

/** Checks cheaply that the edits of each mutant still apply to the source. */
export function describeAnchors(suite: string, scenarios: readonly Playable[]): void {
  describe(`the mutants of the suite ${suite}`, () => {
    const mutations = mutationsOf(suite);
    const names = scenarios.map(({ name }) => name);

    it.each(mutations)('$name fits the source', ({ scenario, edits }) => {
      expect(names).toContain(scenario);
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

    it('have distinct names', () => {
      expect(new Set(mutations.map(({ name }) => name)).size).toBe(mutations.length);
    });
  });
}
