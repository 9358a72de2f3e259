export interface Escape {
  /** The test file that holds the rule instead. The long tier checks that the file fails with the mutant. */
  readonly test: string;
}

/** The mutants that no simulation is known to catch, by name. */
export const ESCAPES: Readonly<Record<string, Escape>> = {
  'begins-twice': { test: 'test/sim/escapes.test.ts' },
  'looks-at-once': { test: 'test/sim/escapes.test.ts' },
  'refused-goes-on': { test: 'test/kv/propose/proposal-queue.test.ts' },
  'shares-forgotten': { test: 'test/inbox/state/delivered-set.test.ts' },
  'unheard-refusal-releases': { test: 'test/sim/escapes.test.ts' },
};
