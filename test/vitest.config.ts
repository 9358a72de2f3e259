import { defineConfig } from 'vitest/config';
import { BaseSequencer, type TestSpecification } from 'vitest/node';
import { HUNG_MS } from './hung.js';

const COMMON = {
  root: new URL('..', import.meta.url).pathname,
  setupFiles: 'test/leaks.ts',
  pool: 'forks',
  // A machine that is shared may stop for seconds; a test that fails twice in a row has a reason of its own.
  retry: process.env.CI === undefined ? 0 : 1,
  testTimeout: 60_000,
  hookTimeout: 60_000,
  tags: [{ name: 'long', description: '`npm run test:long` runs it, `npm test` does not' }],
} as const;

/** Whole clusters, real or simulated. */
const LARGE = 'test/{e2e,sim}/**/*.test.ts';
const PATIENT = { ...COMMON, testTimeout: HUNG_MS, hookTimeout: HUNG_MS } as const;

/** They open nothing and leave their process as it was, so they share one: loading and warming up take a third of their time. */
const PURE =
  'test/{crdt,inbox,kv/balance,kv/raft,kv/replicated,mqtt,overlay,retain,routes,rpc,session-dict,underlay}/!(admission|levels|lmdb|topic-memory).test.ts';

/** They start programs that are part of the tests, and these have to be compiled. */
const WITH_PROGRAMS = [
  'test/sim/mutations.test.ts',
  'test/e2e/{kv-cluster,kv-netns,cluster-netns,roaming-netns,services-calls,services-netns}.test.ts',
];

/** Suites that may take minutes begin first: in the end short ones keep every worker busy. */
class LongestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const sorted = await super.sort(files);
    const isLong = ({ moduleId }: TestSpecification) => /\/test\/(?:e2e|sim)\//.test(moduleId);
    return [...sorted.filter(isLong), ...sorted.filter(file => !isLong(file))];
  }
}

export default defineConfig({
  test: {
    root: COMMON.root,
    // On two cores as well: suites with real nodes wait for half of their time.
    maxWorkers: 3,
    sequence: { sequencer: LongestFirst },
    projects: [
      { test: { ...COMMON, name: 'small', include: ['test/**/*.test.ts'], exclude: [LARGE, PURE] } },
      { test: { ...COMMON, name: 'pure', include: [PURE], isolate: false, restoreMocks: true } },
      { test: { ...PATIENT, name: 'large', include: [LARGE], exclude: WITH_PROGRAMS } },
      { test: { ...PATIENT, name: 'programs', include: WITH_PROGRAMS, globalSetup: ['test/programs.ts'] } },
    ],
  },
});
