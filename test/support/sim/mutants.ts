/**
 * Plays mutants, to show that the faults and checkers of a suite find a product that is wrong. Each mutant breaks one rule
 * in an in-memory copy of the source (bundle.ts), so the product contains no hooks for it.
 *
 *     npm run sim -- --suite kv --mutants               # which checker catches each mutant
 *     npm run sim -- --suite kv --mutants votes-twice   # one mutant
 *
 * - The folder of a suite lists its mutants in mutations.ts. mutants.test.ts checks that the replaced text still exists, so
 *   update a mutant when you change its line.
 * - The release tests (tiers.ts) play each mutant until a run fails, and fail if 100 seeds miss it. A run counts
 *   only if it passes without the mutation.
 * - Add only a mutant that most seeds catch. A rule that only a rare schedule breaks belongs in a unit test or an assertion.
 */

import { loadSuite } from './bundle.js';
import { MUTATIONS as DEVICES } from './devices/mutations.js';
import { MUTATIONS as INTEREST } from './interest/mutations.js';
import type { Mutation } from './mutation.js';
import { MUTATIONS as OVERLOAD } from './overload/mutations.js';
import { flagsOf, type Playable, playRun, type Run } from './playable.js';
import { MUTATIONS as PROGRAMS } from './programs/mutations.js';
import { MUTATIONS as KV } from './raft/mutations.js';
import { MUTATIONS as RANGES } from './ranges/mutations.js';
import { MUTATIONS as SESSIONS } from './sessions/mutations.js';
import { MUTATIONS as TRAFFIC } from './traffic/mutations.js';

interface MutableSuite {
  readonly mutations: readonly Mutation[];
  /** The settings that keep each run of a search short. */
  readonly brief: Pick<Run, 'hosts' | 'forMs' | 'isTiny'>;
}

const SUITES: Readonly<Record<string, MutableSuite>> = {
  kv: { mutations: KV, brief: {} },
  ranges: { mutations: RANGES, brief: { hosts: 3, forMs: 300_000 } },
  sessions: { mutations: SESSIONS, brief: { hosts: 3, forMs: 30_000 } },
  devices: { mutations: DEVICES, brief: { hosts: 3 } },
  programs: { mutations: PROGRAMS, brief: {} },
  traffic: { mutations: TRAFFIC, brief: {} },
  overload: { mutations: OVERLOAD, brief: { isTiny: true } },
  interest: { mutations: INTEREST, brief: { forMs: 12_000 } },
};

export const MUTABLE_SUITES = Object.keys(SUITES);
export const SEARCH_SEEDS = 100;

export const mutationsOf = (suite: string) => SUITES[suite]!.mutations;

interface Finding extends Run {
  readonly failure: string;
}

const unmutated = new Map<string, readonly Playable[]>();
/** The flags of the runs that are known to hold without a mutation. Many mutants are caught by the same run. */
const holding = new Set<string>();

/** A run that also fails without the mutation does not count as catching the mutant. */
async function mustHoldUnmutated(suite: string, run: Run): Promise<void> {
  const flags = flagsOf(suite, run);
  if (holding.has(flags)) return;
  if (!unmutated.has(suite)) unmutated.set(suite, await loadSuite(suite, [], run.isTiny));
  const { failure } = await playRun(unmutated.get(suite)!, run);
  if (failure !== undefined)
    throw new Error(`a run fails without any mutation: ${failure}\nreplay: npm run sim -- ${flags}`);
  holding.add(flags);
}

/** Plays the mutant with up to `seeds` seeds from `firstSeed` on, until a run fails. Returns undefined if none does. */
export async function catchMutant(
  suite: string,
  { scenario, edits }: Mutation,
  firstSeed: number,
  seeds: number,
): Promise<Finding | undefined> {
  const mutated = await loadSuite(suite, edits, SUITES[suite]!.brief.isTiny);
  for (let seed = firstSeed; seed < firstSeed + seeds; seed += 1) {
    const run = { ...SUITES[suite]!.brief, scenario, seed };
    const { failure } = await playRun(mutated, run);
    if (failure === undefined) continue;
    if (failure.startsWith('ReferenceError'))
      throw new Error(`the edit no longer fits the source: ${failure}`);
    await mustHoldUnmutated(suite, run);
    return { ...run, failure };
  }
  return undefined;
}

/** Derives the checker's name from the first words of a failure. */
function checkerOf(failure: string): string {
  const assertion = /AssertionError: (.*)/.exec(failure);
  if (assertion !== null) return `assertion: ${assertion[1]}`;
  const [first] = failure.replace(/^group \d+: /, '').split('\n');
  const name = /^([a-z ]+):/.exec(first!);
  if (name !== null) return name[1]!;
  return first!.startsWith('the history') ? 'linearizability' : first!.slice(0, 60);
}

/** Plays the named mutants, or all if `names` is empty, and prints a table. Returns the number that were not caught. */
export async function printMutants(
  suite: string,
  names: readonly string[],
  firstSeed: number,
  seeds: number,
): Promise<number> {
  const all = mutationsOf(suite);
  const unknown = names.filter(name => !all.some(one => one.name === name));
  if (unknown.length > 0) {
    process.stderr.write(`error: the suite ${suite} has no mutant called ${unknown.join(' or ')}\n`);
    return unknown.length;
  }
  const chosen = all.filter(({ name }) => names.length === 0 || names.includes(name));
  let missed = 0;
  process.stdout.write('| mutant | what it does | caught by | scenario | seed |\n|---|---|---|---|---|\n');
  for (const mutation of chosen) {
    const { name, about, scenario } = mutation;
    const finding = await catchMutant(suite, mutation, firstSeed, seeds);
    if (finding === undefined) missed += 1;
    const checker = finding === undefined ? '**not caught**' : checkerOf(finding.failure);
    process.stdout.write(`| ${name} | ${about} | ${checker} | ${scenario} | ${finding?.seed ?? ''} |\n`);
  }
  process.stdout.write(`${chosen.length - missed} of ${chosen.length} caught\n`);
  return missed;
}
