/** The projects that the test commands are made of; docs/internals/testing.md describes both. */

import { availableParallelism } from 'node:os';
import { dirname, join, relative, sep } from 'node:path';
import { fileURLToPath } from 'node:url';
import { defineConfig, type Plugin } from 'vitest/config';
import { BaseSequencer, type TestSpecification } from 'vitest/node';
import { HUNG_MS } from './support/hung.js';
import { NODE_FLAGS } from './support/node-flags.js';

// `npm test` asks for fewer generated cases by an argument, because the shell of Windows cannot set a variable for one command.
const isQuick = process.argv.includes('--mode=quick');
if (isQuick) process.env.SHOALMQ_CASES ??= '0.2';

/** Vite's module ids and glob patterns have forward slashes, also on Windows. */
const normalized = (path: string) => path.replaceAll(sep, '/');

const COMMON = {
  root: fileURLToPath(new URL('..', import.meta.url)),
  setupFiles: ['test/support/leaks.ts', 'test/support/setup.ts'],
  pool: 'forks',
  // The projects share the transformed source through this cache.
  fsModuleCache: true,
  server: { deps: { external: [/\/dist\/(src|workers)\//] } },
  testTimeout: HUNG_MS,
  hookTimeout: HUNG_MS,
  tags: [
    {
      name: 'slow',
      description: '`npm test` leaves it to CI.',
      skip: isQuick && !process.env.SHOALMQ_NO_SKIPS,
    },
    { name: 'long', description: '`npm test` and CI leave it to `npm run test:release`.' },
    { name: 'smoke', description: 'It is in test/long, and CI runs it too.' },
  ],
} as const;

/**
 * These unit tests measure the heap, read the whole source or use the process's own state, so each gets a process of its own. All others
 * share a few processes, which load and warm up the source only once.
 */
const ISOLATED = [
  'test/tidy.test.ts',
  'test/unit/common/topic/memory.test.ts',
  'test/unit/cluster/{rpc,underlay}/io/hostile.test.ts',
  'test/unit/broker/codec/decoder.fuzz.test.ts',
  // These count fake timers while real time passes, so they would also count those that an earlier suite's libraries set.
  'test/unit/cluster/underlay/io/resolve.test.ts',
  'test/unit/broker/transport/io/accept-pacer.test.ts',
];

/** These unit tests replace modules, or test files that are not in dist, so vitest must load the source for them. */
const WITH_MOCKS = [
  'test/unit/admin/dashboard/forms.test.ts',
  'test/unit/admin/dashboard/values.test.ts',
  'test/unit/storage/kv/replicated/versions.test.ts',
  'test/unit/broker/transport/io/tcp/tcp-choice.test.ts',
  'test/unit/program/node/process/garbage.test.ts',
  'test/unit/program/node/process/memory-watch.test.ts',
];

/** These tests use real sockets, files and clocks, so they wait more than they compute. */
const WITH_IO = ['test/**/io/**/*.test.ts'];

/** These suites run the command or an embedded broker. */
const COMMANDS = ['test/unit/program/{cli,embed}/*.test.ts'];

/** `npm test` runs only these suites of test/e2e, which need one broker and one cluster of three. */
const ON_SHARED_BROKERS = ['test/e2e/{protocol,three-nodes}.test.ts'];

/** This suite has a broker with the threads of eight cores. */
const WITH_MANY_THREADS = ['test/e2e/protocol-threads.test.ts'];

/** These suites saturate their nodes or their clients. Beside other files they would exceed the product's own time limits. */
const ALONE = [
  'test/long/devices/fleet-day.test.ts',
  'test/long/limits/{loads,tenant-memory}.test.ts',
  'test/long/sparkplug/sparkplug-host.test.ts',
  'test/long/replication/spread-data.test.ts',
];

/** Real nodes detect failures three times as fast as in production, unless the caller asks for another scale. */
const FAST = process.env.SHOALMQ_TIME_SCALE ?? '0.33';

/** The tests start hundreds of nodes and commands, and the compile cache saves an eighth of the CPU time of each start. */
const envWithRegistry = (timeScale: string) => ({
  SHOALMQ_TIME_SCALE: timeScale,
  NODE_COMPILE_CACHE: join(COMMON.root, 'node_modules/.cache/node'),
});

/** With extra root certificates Node.js takes four times as long to start, and only installs from a registry need them. */
const env = (timeScale: string) => ({ ...envWithRegistry(timeScale), NODE_EXTRA_CA_CERTS: '' });

const SHARED = { isolate: false, restoreMocks: true };
/** One more process uses the time in which the leak check of each file waits for a timer of vitest. */
const ON_ALL_CORES = { maxWorkers: Math.min(availableParallelism() + 1, 8) };
const OPTIMISE_LATE = { execArgv: [...NODE_FLAGS] };
const WITH_BROKERS = { env: env(FAST), maxConcurrency: 40, ...SHARED, ...OPTIMISE_LATE };
const ownClusters = (jobs: number) => ({
  maxWorkers: Number(process.env.SHOALMQ_JOBS ?? jobs),
  globalSetup: ['test/support/programs.ts'],
  ...OPTIMISE_LATE,
});

/**
 * Resolves the product's modules to the build in dist, which Node.js loads itself. Vitest would transform each module, and
 * read every import through a getter.
 */
const BUILT_PRODUCT: Plugin = {
  name: 'built-product',
  enforce: 'pre',
  resolveId(id, importer) {
    if (importer === undefined || !id.startsWith('.')) return undefined;
    const path = relative(COMMON.root, join(dirname(importer), id));
    return /^(src|workers)[\\/]/.test(path) ? normalized(join(COMMON.root, 'dist', path)) : undefined;
  },
};

/** The files that take longest in their projects, in the order in which they start. */
const LONGEST = [
  'long/monitoring/degraded-hosts',
  'long/operations/life',
  'long/upgrades/upgrade',
  'long/backups/backup',
  'long/release/',
  'cluster/roaming',
  'cluster/kill',
  'cluster/old-data',
  'cluster/no-majority',
];

/** Starts the longest files first, because at the end they would leave the other cores idle. */
class LongestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const rank = ({ moduleId }: TestSpecification) => {
      const at = LONGEST.findIndex(name => moduleId.includes(`/test/${name}`));
      return at < 0 ? LONGEST.length : at;
    };
    return (await super.sort(files)).sort((one, other) => rank(one) - rank(other));
  }
}

/** CI collects the results of its runs in this folder (.ci/guarantees.mjs). */
const REPORTS = process.env.SHOALMQ_REPORTS;

const inFolder = (folder: string) => [`test/${folder}/**/*.test.ts`];

/** Projects of different groups never run at the same time, so a simulation never starves nodes with short timings. */
const project = (name: string, groupOrder: number, options: object) => ({
  // Vitest measures the coverage only of modules that it loads itself.
  plugins: process.argv.includes('--coverage') ? [] : [BUILT_PRODUCT],
  test: { ...COMMON, name, sequence: { groupOrder }, env: env('1'), ...options },
});

export default defineConfig({
  server: { watch: { ignored: [normalized(join(COMMON.root, 'dist/**'))] } },
  test: {
    root: COMMON.root,
    maxWorkers: 3,
    ...(REPORTS && {
      reporters: ['default', ['json', { outputFile: join(REPORTS, `${process.pid}.json`) }]],
    }),
    sequence: { sequencer: LongestFirst },
    globalSetup: ['test/support/runner/watch.ts'],
    // Vitest does not see which tests depend on a source file, because they import its build.
    forceRerunTriggers: [normalized(join(COMMON.root, '{src,workers}/**'))],
    coverage: {
      include: ['src/**/*.ts'],
      exclude: ['src/common/schema/gen/**'],
      reporter: ['text-summary', 'html'],
      reportOnFailure: true,
      reportsDirectory: 'test/results/coverage',
    },
    projects: [
      project('unit', 1, {
        include: ['test/**/*.test.ts'],
        exclude: [...inFolder('{e2e,sim,cluster,long}'), ...WITH_IO, ...ISOLATED, ...WITH_MOCKS, ...COMMANDS],
        ...SHARED,
        ...ON_ALL_CORES,
        ...OPTIMISE_LATE,
      }),
      project('e2e', 1, { include: ON_SHARED_BROKERS, ...WITH_BROKERS, ...ON_ALL_CORES }),
      project('sim', 1, { include: inFolder('sim'), ...SHARED, ...ON_ALL_CORES }),
      project('io', 2, { include: WITH_IO, exclude: [...ISOLATED, ...WITH_MOCKS], ...SHARED }),
      project('isolated', 2, { include: ISOLATED }),
      { ...project('mocks', 2, { include: WITH_MOCKS }), plugins: [] },
      project('process', 2, {
        include: inFolder('e2e'),
        exclude: [...ON_SHARED_BROKERS, ...WITH_MANY_THREADS],
        ...WITH_BROKERS,
      }),
      project('threads', 2, { include: WITH_MANY_THREADS, ...WITH_BROKERS }),
      project('commands', 2, { include: COMMANDS }),
      project('cluster', 3, { include: inFolder('cluster'), env: env(FAST), ...ownClusters(2) }),
      // At production timing a cluster tolerates busy neighbours, so other files can use the time in which it waits.
      project('long', 4, {
        include: inFolder('long'),
        exclude: ALONE,
        env: envWithRegistry('1'),
        ...ownClusters(3),
      }),
      project('alone', 5, { include: ALONE, env: envWithRegistry('1'), maxWorkers: 1 }),
    ],
  },
});
