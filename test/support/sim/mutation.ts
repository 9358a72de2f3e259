/** One change to a source file. */
export interface Edit {
  /** The file's path from the root of the repository, without `.ts`. */
  readonly file: string;
  /** The anchor: text that occurs exactly once in the file. Any white space matches any other white space. */
  readonly from: string;
  readonly to: string;
}

/** A variant of the product that breaks one rule. */
export interface Mutation {
  readonly name: string;
  readonly about: string;
  /** A scenario that catches the mutant with most seeds. */
  readonly scenario: string;
  readonly edits: readonly Edit[];
}

export function edit(file: string, from: string, to: string): Edit {
  return { file, from, to };
}
