/** The text with which a run reports its work, and from which `npm run fuzz` adds it up. */
import { appendFileSync } from 'node:fs';
import { ALLOWANCES } from '../model/life/allowances.js';
import { addUses, type Uses } from '../model/life/deviations.js';

export interface Tally {
  readonly suite: string;
  seeds: number;
  /** The rounds that an oracle of test/support/model has judged. Other suites have none. */
  rounds: number;
  /** Only the suites with the oracle of test/support/model/life have allowances. */
  uses?: Uses;
}

const TALLY = /^The suite (\S+) has played (\d+) seeds(?:, with (\d+))?.*((?:\n +\d+ uses of \S+)*)/gm;

export function formatTally({ suite, seeds, rounds, uses }: Tally): string {
  const head = `The suite ${suite} has played ${seeds} seeds${rounds > 0 ? `, with ${rounds} judged rounds` : ''}.`;
  if (uses === undefined) return head;
  const lines = ALLOWANCES.map(({ name }) => `${String(uses[name] ?? 0).padStart(9)} uses of ${name}`);
  return [`${head} Its oracle has these allowances:`, ...lines].join('\n');
}

/** Appends a tally to the file in which a running search collects those of its jobs. */
export function saveTally(text: string): void {
  if (process.env.SHOALMQ_TALLIES) appendFileSync(process.env.SHOALMQ_TALLIES, `${text}\n`);
}

/** Returns the sum of such texts for each suite. */
export function sumTallies(text: string): Tally[] {
  const sums = new Map<string, Tally>();
  for (const [, suite, seeds, rounds = 0, lines] of text.matchAll(TALLY)) {
    const sum = sums.get(suite) ?? { suite, seeds: 0, rounds: 0 };
    sums.set(suite, sum);
    sum.seeds += Number(seeds);
    sum.rounds += Number(rounds);
    for (const [, count, name] of lines.matchAll(/(\d+) uses of (\S+)/g))
      addUses((sum.uses ??= {}), { [name]: Number(count) });
  }
  return [...sums.values()];
}
