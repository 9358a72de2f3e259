/** The projects that the tiers are made of; docs/testing.md describes both. */
import { dirname, join, relative } from 'node:path';
import { defineConfig, type Plugin } from 'vitest/config';
import { HUNG_MS } from './hung.js';
// Fixes the seed before the workers start.
import './seed.js';

const COMMON = {
  root: new URL('..', import.meta.url).pathname,
  setupFiles: ['test/leaks.ts', 'test/setup.ts'],
  pool: 'forks',
  // The projects share the transformed source through this cache.
  experimental: { fsModuleCache: true },
  server: { deps: { external: [/\/dist\/(src|workers)\//] } },
  testTimeout: HUNG_MS,
  hookTimeout: HUNG_MS,
  tags: [
    { name: 'long', description: 'Only `npm run test:long` runs it.' },
    { name: 'smoke', description: 'It is in a file of the long tier, and `npm run test:smoke` runs it too.' },
  ],
} as const;

/**
 * These unit tests measure the heap or use the process's own state, so each gets a process of its own. All others
 * share a few processes, which load and warm up the source only once.
 */
const ISOLATED = [
  'test/{cli,embed}/**/*.test.ts',
  'test/mqtt/routing/topic-cache.test.ts',
  'test/topic/memory.test.ts',
  'test/{rpc,underlay}/io/hostile.test.ts',
  'test/mqtt/codec/decoder.fuzz.test.ts',
];

/** These unit tests replace modules, or test files that are not in dist, so vitest must load the source for them. */
const WITH_MOCKS = [
  'test/dashboard/values.test.ts',
  'test/kv/replicated/versions.test.ts',
  'test/mqtt/io/tcp/tcp-choice.test.ts',
  'test/node/process/garbage.test.ts',
];

/** These suites run the command or an embedded broker, many times each. */
const COMMANDS = ['test/cli/{start,import,cluster}.test.ts', 'test/embed/broker.test.ts'];

/** These suites share their brokers. All others in test/e2e start their own. */
const ON_SHARED_BROKERS = ['test/e2e/{protocol,protocol-threads,three-nodes}.test.ts'];

/** Real nodes detect failures three times as fast as in production, unless the caller asks for another scale. */
const FAST = process.env.SHOALMQ_TIME_SCALE ?? '0.33';

/** With extra root certificates Node.js takes four times as long to start, and only installs from a registry need them. */
const env = (timeScale: string) => ({ SHOALMQ_TIME_SCALE: timeScale, NODE_EXTRA_CA_CERTS: '' });

const SHARED = { isolate: false, restoreMocks: true };
const WITH_BROKERS = { env: env(FAST), maxConcurrency: 40, ...SHARED };
const OWN_CLUSTERS = { maxWorkers: Number(process.env.SHOALMQ_JOBS ?? 1), globalSetup: ['test/programs.ts'] };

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
    return /^(src|workers)\//.test(path) ? join(COMMON.root, 'dist', path) : undefined;
  },
};

const inFolder = (folder: string) => [`test/${folder}/**/*.test.ts`];

/** Projects of different groups never run at the same time, so a simulation never starves a real cluster. */
const project = (name: string, groupOrder: number, options: object) => ({
  plugins: [BUILT_PRODUCT],
  test: { ...COMMON, name, sequence: { groupOrder }, env: env('1'), ...options },
});

export default defineConfig({
  test: {
    root: COMMON.root,
    maxWorkers: 3,
    projects: [
      project('unit', 1, {
        include: ['test/**/*.test.ts'],
        exclude: [...inFolder('{e2e,sim,cluster,long}'), ...ISOLATED, ...WITH_MOCKS],
        ...SHARED,
      }),
      project('isolated', 1, { include: ISOLATED, exclude: COMMANDS }),
      { ...project('mocks', 1, { include: WITH_MOCKS }), plugins: [] },
      project('sim', 1, { include: inFolder('sim'), exclude: inFolder('sim/long'), ...SHARED }),
      project('e2e', 2, { include: ON_SHARED_BROKERS, ...WITH_BROKERS }),
      project('process', 2, { include: inFolder('e2e'), exclude: ON_SHARED_BROKERS, ...WITH_BROKERS }),
      project('commands', 2, { include: COMMANDS }),
      project('cluster', 3, { include: inFolder('cluster'), env: env(FAST), ...OWN_CLUSTERS }),
      project('long', 4, { include: inFolder('long'), env: { SHOALMQ_TIME_SCALE: '1' }, ...OWN_CLUSTERS }),
      project('long-sim', 5, { include: inFolder('sim/long'), maxWorkers: 2 }),
    ],
  },
});
