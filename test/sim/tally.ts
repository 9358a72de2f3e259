/** The line with which `npm run sim` reports its work, and from which `npm run fuzz` adds it up. */
export interface Tally {
  readonly suite: string;
  seeds: number;
  /** The rounds that an oracle of test/model has judged. Other suites have none. */
  rounds: number;
}

export function formatTally({ suite, seeds, rounds }: Tally): string {
  return `The suite ${suite} has played ${seeds} seeds${rounds > 0 ? `, with ${rounds} judged rounds` : ''}.`;
}

/** Returns the sum of such lines for each suite. */
export function sumTallies(text: string): Tally[] {
  const sums = new Map<string, Tally>();
  for (const [, suite = '', seeds, rounds = 0] of text.matchAll(
    /^The suite (\S+) has played (\d+) seeds(?:, with (\d+))?/gm,
  )) {
    const sum = sums.get(suite) ?? { suite, seeds: 0, rounds: 0 };
    sums.set(suite, { suite, seeds: sum.seeds + Number(seeds), rounds: sum.rounds + Number(rounds) });
  }
  return [...sums.values()];
}
