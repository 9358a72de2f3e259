/** Checks that the mutants fit the source. The release tests play them. */
import { describe, expect, it } from 'vitest';
import { applyEdits, sourceOf } from '../support/sim/bundle.js';
import { MUTABLE_SUITES, mutationsOf } from '../support/sim/mutants.js';

/** Words that an edit may use although the edited file does not. */
const FOREIGN_WORDS = ['true', 'false', 'Set', 'VOTE_RESPONSE', 'hashKeys', 'ended'];
const COMMENT = /\/\*[\s\S]*?\*\/|\/\/.*/g;

const wordsOf = (code: string) => code.match(/\b[A-Za-z]\w*/g) ?? [];

describe.each(MUTABLE_SUITES)('the mutants of the suite %s', suite => {
  const mutations = mutationsOf(suite);

  it.each(mutations)('$name fits the source', ({ edits }) => {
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
