import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { explore, loadProtocol, Violation } from '../support/interleavings/explorer.js';
import type { Protocol } from '../support/interleavings/protocol.js';
import { SUBJECTS, WITHOUT_PROTOCOL } from '../support/interleavings/protocols.js';
import { filesIn } from '../support/project-files.js';
import { cases, randomFor } from '../support/seed.js';
import { applyEdits } from '../support/sim/bundle.js';
import type { Edit } from '../support/sim/mutation.js';

/** Returns all cases with at most `size` operations, the smallest first. */
const casesUpTo = (protocol: Protocol<unknown>, size: number) =>
  Array.from({ length: size }, (_, at) => protocol.cases(at + 1)).flat();

/** Returns `count` different cases, or all if there are fewer. */
function draw(name: string, all: readonly unknown[], count: number): unknown[] {
  const random = randomFor(name);
  const left = [...all];
  return Array.from(
    { length: Math.min(count, all.length) },
    () => left.splice(random.below(left.length), 1)[0],
  );
}

/** Returns a summary of the search. */
function exploreAll(protocol: Protocol<unknown>, all: readonly unknown[]): string {
  const start = process.cpuUsage();
  const interleavings = all.reduce((sum: number, each) => sum + explore(protocol, each), 0);
  expect(interleavings, 'the threads conflict').toBeGreaterThan(all.length);
  const { user, system } = process.cpuUsage(start);
  return `${all.length} cases, ${interleavings} interleavings, ${((user + system) / 1e6).toFixed(2)} s of CPU`;
}

for (const { name, edits, quick, size, larger, mutants } of SUBJECTS)
  describe(name, () => {
    const load = (...faults: Edit[]) =>
      loadProtocol(`test/support/interleavings/${name}`, [...edits, ...faults]);

    for (const [about, sample, options] of [
      ['small', quick, {}],
      ['large', { ...larger, count: cases(larger.count) }, { tags: 'long' }],
    ] as const)
      it(`holds under every interleaving of drawn ${about} programs`, options, async ({ annotate }) => {
        const protocol = await load();
        await annotate(exploreAll(protocol, draw(name, protocol.cases(sample.size), sample.count)));
      });

    it(`holds under every interleaving of all programs up to size ${size}`, { tags: 'long' }, async ({
      annotate,
    }) => {
      const protocol = await load();
      await annotate(exploreAll(protocol, casesUpTo(protocol, size)));
    });

    for (const [about, fault] of Object.entries(mutants))
      it(`fails if ${about}`, { tags: 'long' }, async () => {
        const protocol = await load(fault);
        expect(() => exploreAll(protocol, casesUpTo(protocol, size))).toThrow(Violation);
      });
  });

it('the edits of all mutants fit the source', () => {
  for (const { edits, mutants } of SUBJECTS)
    for (const fault of Object.values(mutants)) applyEdits([...edits, fault]);
});

it('each file that shares memory has a mutant, or a reason why it needs no test', () => {
  const mutated = new Set(
    SUBJECTS.flatMap(({ mutants }) => Object.values(mutants).map(({ file }) => `${file}.ts`)),
  );
  const untested = filesIn('src', 'workers').filter(
    path => !mutated.has(path) && /\bAtomics\.|\bnew SharedArrayBuffer\b/.test(readFileSync(path, 'utf8')),
  );
  expect(untested).toEqual(Object.keys(WITHOUT_PROTOCOL).sort());
});
