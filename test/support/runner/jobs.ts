/** The jobs of `npm run fuzz`. They follow from the scenarios and the test files, so a new one needs no entry. */
import { TOPOLOGIES } from '../model/life/plan.js';
import { filesIn, isTestFile } from '../project-files.js';
import { PLANS, TINY_SCENARIOS, type Variant } from '../sim/plans.js';
import { flagsOf } from '../sim/playable.js';
import { SUITES } from '../sim/suites.js';
import type { Job } from './search.js';

// These commands do not build, because a build would replace the files of the jobs that are running.
const SIM = 'node dist/test/support/sim/run.js';
const VITEST = 'npx vitest run --config test/vitest.config.ts --maxWorkers=1';
const WITH_PROCESSES = /^test\/(e2e|cluster|long)\//;
const OPERATOR_TEST = 'test/long/operations/life.test.ts';

/** The suites with the oracles of test/support/model find the most faults, so together they get as much time as the five other kinds. */
export const SHARES: Readonly<Record<string, number>> = { programs: 2.5, traffic: 2.5 };

const searchIn = (selection: string) => (seed: number) =>
  `SHOALMQ_SEED=${seed} SHOALMQ_CASES=10 SHOALMQ_TIME_SCALE=1 ${VITEST} ${selection}`;

/** Returns the variants of each plan at their full length, and each scenario that no plan has. */
function simulations(): Job[] {
  return Object.entries(SUITES).flatMap(([suite, scenarios]) => {
    const planned = PLANS[suite]?.variants(scenarios) ?? [];
    const others = scenarios
      .filter(({ name }) => !planned.some(({ scenario }) => scenario === name))
      .map(({ name }): Variant => ({ scenario: name, seeds: 1 }));
    const tiny = (TINY_SCENARIOS[suite] ?? []).map(
      (scenario): Variant => ({ scenario, seeds: suite in SHARES ? 10 : 2, isTiny: true }),
    );
    return [...planned, ...others, ...tiny].map(variant => ({
      kind: variant.isTiny ? 'tiny' : suite in SHARES ? suite : 'simulations',
      name: [suite, variant.scenario, variant.hosts].filter(Boolean).join('/'),
      command: (seed: number) => `${SIM} ${flagsOf(suite, { ...variant, seed })} --seeds ${variant.seeds}`,
    }));
  });
}

/** Returns a job for each file with real processes, and one for the unit tests of each component. */
function tests(): Job[] {
  const names = filesIn('test')
    .filter(path => isTestFile(path) && path !== OPERATOR_TEST)
    .map(path => (WITH_PROCESSES.test(path) ? path : /^test\/(unit\/[^/]+\/)?[^/]+\/?/.exec(path)![0]));
  return [...new Set(names)].map(name => ({
    kind: name.includes('model-tiny') ? 'tiny' : WITH_PROCESSES.test(name) ? 'processes' : 'units',
    name,
    // The mutants of the simulator are left to the release tests.
    command: searchIn(name === 'test/sim/' ? `${name} -t '^(?!.*catches the mutant)'` : name),
  }));
}

/** An operator's life combines all features, so it gets a part of the time for itself. */
function operations(): Job[] {
  return TOPOLOGIES.map(name => ({ kind: 'life', name, command: searchIn(`${OPERATOR_TEST} -t ${name}`) }));
}

export function allJobs(): Job[] {
  return [...simulations(), ...tests(), ...operations()];
}
