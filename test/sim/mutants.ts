/**
 * `npm run sim -- --suite kv --mutants`, also of ranges, sessions and interest: are the checkers and the faults of a suite sharp
 * enough to find a program that is wrong? Each mutation breaks one rule in a copy of the built program, and must be found
 * within so many seeds. Nothing in the product knows of it.
 */
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { ROUTE_MUTATIONS } from './interest/mutations.js';
import type * as InterestScenarios from './interest/scenarios.js';
import type { Outcome } from './played.js';
import { MUTATIONS, type Mutation } from './raft/mutations.js';
import type * as Scenarios from './raft/scenarios.js';
import { STORE_MUTATIONS } from './ranges/mutations.js';
import type * as RangeScenarios from './ranges/scenarios.js';
import { SESSION_MUTATIONS } from './sessions/mutations.js';
import type * as SessionScenarios from './sessions/scenarios.js';

const BUILT = fileURLToPath(new URL('../..', import.meta.url));
const COPIES = join(BUILT, 'mutants');

type Play = (scenario: string, seed: number) => Outcome;

interface Mutable {
  readonly mutations: readonly Mutation[];
  /** Folders that are copied: those with the edits, and all that import from them. */
  readonly folders: readonly string[];
  /** The scenario that every mutation is looked for in besides its own. */
  readonly chaos: string;
  /** Loads the suite as it is below `root`. */
  readonly load: (root: string) => Promise<Play>;
}

const load = <Module>(root: string, file: string): Promise<Module> =>
  import(pathToFileURL(join(root, 'test/sim', file)).href) as Promise<Module>;
const named = <Scenario extends { readonly name: string }>(all: readonly Scenario[], name: string) =>
  all.find(one => one.name === name)!;

const SUITES: Readonly<Record<string, Mutable>> = {
  kv: {
    mutations: MUTATIONS,
    folders: ['test/sim/raft', 'src/kv/raft'],
    chaos: 'chaos',
    load: async root => {
      const { KV_SCENARIOS, playKv } = await load<typeof Scenarios>(root, 'raft/scenarios.js');
      return (name, seed) => playKv(named(KV_SCENARIOS, name), { seed });
    },
  },
  ranges: {
    mutations: STORE_MUTATIONS,
    folders: ['test/sim/ranges', 'src/kv'],
    chaos: 'range-chaos',
    load: async root => {
      const { RANGE_SCENARIOS, playRanges } = await load<typeof RangeScenarios>(root, 'ranges/scenarios.js');
      return (name, seed) => playRanges(named(RANGE_SCENARIOS, name), { seed });
    },
  },
  sessions: {
    mutations: SESSION_MUTATIONS,
    folders: [
      'test/sim/sessions',
      'test/sim/ranges',
      'src/kv',
      'src/inbox',
      'src/retain',
      'src/mqtt',
      'src/node/stores',
    ],
    chaos: 'session-squall',
    load: async root => {
      const file = 'sessions/scenarios.js';
      const { SESSION_SCENARIOS, playSessions } = await load<typeof SessionScenarios>(root, file);
      return (name, seed) => playSessions(named(SESSION_SCENARIOS, name), { seed });
    },
  },
  interest: {
    mutations: ROUTE_MUTATIONS,
    folders: ['test/sim/interest', 'src/routes', 'src/mqtt'],
    chaos: 'interest-chaos',
    load: async root => {
      const file = 'interest/scenarios.js';
      const { INTEREST_SCENARIOS, playInterest } = await load<typeof InterestScenarios>(root, file);
      return (name, seed) => playInterest(named(INTEREST_SCENARIOS, name), { seed });
    },
  },
};

export interface Finding {
  /** Undefined when no seed found it. */
  readonly scenario: string | undefined;
  readonly seed: number;
  readonly failure: string;
}

/** A copy of all that plays a part, with the edits; everything else is linked. */
function write(mutation: Mutation, folders: readonly string[]): string {
  const root = join(COPIES, mutation.name);
  rmSync(root, { recursive: true, force: true });
  for (const folder of ['src', 'test']) copy(folder, root, folders);
  for (const { file, from, to } of mutation.edits) {
    const path = join(root, `${file}.js`);
    const text = readFileSync(path, 'utf8');
    const parts = text.split(from);
    if (parts.length !== 2)
      throw new Error(`${mutation.name}: "${from}" stands ${parts.length - 1} times in ${file}`);
    writeFileSync(path, parts.join(to));
  }
  return root;
}

function copy(folder: string, root: string, folders: readonly string[]): void {
  mkdirSync(join(root, folder), { recursive: true });
  const isCopied = (path: string) => folders.some(one => path.startsWith(`${one}/`));
  for (const entry of readdirSync(join(BUILT, folder), { withFileTypes: true })) {
    const path = `${folder}/${entry.name}`;
    if (entry.isDirectory() && (isCopied(`${path}/`) || folders.some(one => one.startsWith(`${path}/`))))
      copy(path, root, folders);
    else if (isCopied(path)) cpSync(join(BUILT, path), join(root, path));
    else symlinkSync(join(BUILT, path), join(root, path));
  }
}

/** Plays the mutation's own scenario and chaos by turns until one fails. */
async function hunt(mutation: Mutation, suite: Mutable, seedsMax: number): Promise<Finding> {
  const root = write(mutation, suite.folders);
  try {
    const play = await suite.load(root);
    for (let seed = 1; seed <= seedsMax; seed += 1) {
      const scenario = seed % 2 === 1 ? (mutation.scenario ?? suite.chaos) : suite.chaos;
      const { failure } = play(scenario, seed);
      if (failure === undefined) continue;
      // What fails without the mutation as well is a finding, but none of this.
      const unbroken = await suite.load(BUILT);
      const found = unbroken(scenario, seed).failure;
      if (found !== undefined)
        throw new Error(`${scenario} fails at seed ${seed} without any mutation: ${found}`);
      return { scenario, seed, failure };
    }
    return { scenario: undefined, seed: seedsMax, failure: '' };
  } finally {
    rmSync(root, { recursive: true, force: true });
  }
}

/** The checker's name: the first words of what it says. */
function checkerOf(failure: string): string {
  const assertion = /AssertionError: (.*)/.exec(failure);
  if (assertion !== null) return `assertion: ${assertion[1]}`;
  const [first] = failure.replace(/^group \d+: /, '').split('\n');
  const name = /^([a-z ]+):/.exec(first!);
  if (name !== null) return name[1]!;
  return first!.startsWith('the history') ? 'linearizability' : first!.slice(0, 60);
}

/** Prints the table; gives how many were not found. */
export async function huntAll(suite: string, seedsMax: number, names: readonly string[]): Promise<number> {
  const mutable = SUITES[suite] ?? SUITES.kv!;
  const chosen = mutable.mutations.filter(({ name }) => names.length === 0 || names.includes(name));
  let missed = 0;
  process.stdout.write('| variant | what it does | caught by | in | at seed |\n|---|---|---|---|---|\n');
  for (const mutation of chosen) {
    const { scenario, seed, failure } = await hunt(mutation, mutable, seedsMax);
    if (scenario === undefined) missed += 1;
    const how =
      scenario === undefined ? `**not caught** | | ${seed}` : `${checkerOf(failure)} | ${scenario} | ${seed}`;
    process.stdout.write(`| ${mutation.name} | ${mutation.about} | ${how} |\n`);
  }
  process.stdout.write(`${chosen.length - missed} of ${chosen.length} caught\n`);
  return missed;
}
