export interface Escape {
  /** The test file that holds the rule instead. The long tier checks that the file fails with the mutant. */
  readonly test: string;
}

/** The mutants that no simulation is known to catch, by name. */
export const ESCAPES: Readonly<Record<string, Escape>> = {};
