/**
 * Plays mutants, to show that the faults and checkers of a suite find a product that is wrong. Each mutant breaks one rule
 * in an in-memory copy of the source (bundle.ts), so the product contains no hooks for it.
 */
import { loadSuite } from './bundle.js';
import { ESCAPES } from './escapes.js';
import { MUTATIONS as INTEREST } from './interest/mutations.js';
import type { Mutation } from './mutation.js';
import { flagsOf, type Playable, playRun, type Run } from './playable.js';
import { MUTATIONS as KV } from './raft/mutations.js';
import { MUTATIONS as RANGES } from './ranges/mutations.js';
import { GATEWAY_MUTATIONS } from './sessions/gateway-mutations.js';
import { MUTATIONS as SESSIONS } from './sessions/mutations.js';

/** A search alternates between a mutant's own scenario and the `chaos` scenario of its suite. */
const SUITES: Readonly<Record<string, { readonly mutations: readonly Mutation[]; readonly chaos: string }>> =
  {
    kv: { mutations: KV, chaos: 'chaos' },
    ranges: { mutations: RANGES, chaos: 'range-chaos' },
    sessions: { mutations: [...SESSIONS, ...GATEWAY_MUTATIONS], chaos: 'session-squall' },
    interest: { mutations: INTEREST, chaos: 'interest-chaos' },
  };

export const MUTABLE_SUITES = Object.keys(SUITES);
export const SEARCH_SEEDS = 200;

export const mutationsOf = (suite: string) => SUITES[suite]!.mutations;

export interface Finding extends Run {
  readonly failure: string;
  /** False if the mutant's recorded run missed it, and a search found this one. */
  readonly isRecorded: boolean;
}

const unmutated = new Map<string, readonly Playable[]>();
/** The flags of the runs that are known to hold without a mutation. Many mutants are caught by the same run. */
const holding = new Set<string>();

/** A run that also fails without the mutation does not count as catching the mutant. */
async function mustHoldUnmutated(suite: string, run: Run): Promise<void> {
  const flags = flagsOf(suite, run);
  if (holding.has(flags)) return;
  if (!unmutated.has(suite)) unmutated.set(suite, await loadSuite(suite));
  const { failure } = playRun(unmutated.get(suite)!, run);
  if (failure !== undefined)
    throw new Error(`a run fails without any mutation: ${failure}\nreplay: npm run sim -- ${flags}`);
  holding.add(flags);
}

/** Plays the mutant's recorded run, and then `seeds` seeds from `firstSeed` on, until a run fails. Returns undefined if none does. */
export async function catchMutant(
  suite: string,
  { scenario, caught, edits }: Mutation,
  seeds = SEARCH_SEEDS,
  firstSeed = 1,
): Promise<Finding | undefined> {
  const mutated = await loadSuite(suite, edits);
  const runs: Run[] = caught === undefined ? [] : [caught];
  for (let seed = firstSeed; seed < firstSeed + seeds; seed += 1)
    runs.push({ scenario: seed % 2 === 1 ? scenario : SUITES[suite]!.chaos, seed });
  for (const run of runs) {
    const { failure } = playRun(mutated, run);
    if (failure === undefined) continue;
    if (failure.startsWith('ReferenceError'))
      throw new Error(`the edit no longer fits the source: ${failure}`);
    await mustHoldUnmutated(suite, run);
    return { ...run, failure, isRecorded: run === caught };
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

/**
 * Plays the named mutants, or all if `names` is empty, and prints a table. A mutant that escapes.ts lists is searched for
 * only if it is named. Returns the number of mutants that were played and not caught.
 */
export async function printMutants(
  suite: string,
  seedsMax: number,
  names: readonly string[],
): Promise<number> {
  const all = mutationsOf(suite);
  const unknown = names.filter(name => !all.some(one => one.name === name));
  if (unknown.length > 0) {
    process.stderr.write(`error: the suite ${suite} has no mutant called ${unknown.join(' or ')}\n`);
    return unknown.length;
  }
  const chosen = all.filter(({ name }) => names.length === 0 || names.includes(name));
  let [played, caught] = [0, 0];
  process.stdout.write('| mutant | what it does | caught by | scenario | seed |\n|---|---|---|---|---|\n');
  for (const mutation of chosen) {
    const { name, about } = mutation;
    const row = (cells: string) => process.stdout.write(`| ${name} | ${about} | ${cells} |\n`);
    if (names.length === 0 && mutation.caught === undefined && ESCAPES[name] !== undefined) {
      row('not played; see test/sim/escapes.ts | |');
      continue;
    }
    const finding = await catchMutant(suite, mutation, seedsMax);
    played += 1;
    if (finding === undefined) {
      row('**not caught** | |');
      continue;
    }
    caught += 1;
    const { failure, scenario, seed, isRecorded } = finding;
    row(`${checkerOf(failure)} | ${scenario} | ${seed}${isRecorded ? '' : ' (not the recorded run)'}`);
  }
  process.stdout.write(`${caught} of ${played} caught\n`);
  return played - caught;
}
