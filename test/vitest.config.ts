/** The projects that the tiers are made of; docs/testing.md describes both. */
import { defineConfig } from 'vitest/config';
import { HUNG_MS } from './hung.js';
// Fixes the seed before the workers start.
import './seed.js';

const COMMON = {
  root: new URL('..', import.meta.url).pathname,
  setupFiles: ['test/leaks.ts', 'test/setup.ts'],
  pool: 'forks',
  testTimeout: HUNG_MS,
  hookTimeout: HUNG_MS,
  tags: [{ name: 'long', description: 'Only `npm run test:long` runs it.' }],
} as const;

/** These suites leave their process as they found it, so they share one, and load and warm up the source only once. */
const PURE =
  'test/{crdt,inbox,kv/balance,kv/raft,kv/replicated,kv/propose,mqtt,mqtt/!(io|codec),overlay,retain,routes,rpc,session-dict,underlay}/!(admission|levels|lmdb|topic-cache).test.ts';

const inFolder = (folder: string) => [`test/${folder}/**/*.test.ts`];

/** Projects of different groups never run at the same time. */
const project = (name: string, groupOrder: number, options: object) => ({
  test: { ...COMMON, name, sequence: { groupOrder }, ...PRODUCTION, ...options },
});

/** Real nodes detect failures three times as fast as in production, unless the caller asks for another scale. */
const FAST = { env: { SHOALMQ_TIME_SCALE: process.env.SHOALMQ_TIME_SCALE ?? '0.33' } };
const PRODUCTION = { env: { SHOALMQ_TIME_SCALE: '1' } };

const ONE_AT_A_TIME = { maxWorkers: 1, globalSetup: ['test/programs.ts'] };

export default defineConfig({
  test: {
    root: COMMON.root,
    maxWorkers: 3,
    projects: [
      project('unit', 1, {
        include: ['test/**/*.test.ts'],
        exclude: [...inFolder('{e2e,sim,cluster,long}'), PURE],
      }),
      project('pure', 1, { include: [PURE], isolate: false, restoreMocks: true }),
      project('sim', 1, { include: inFolder('sim') }),
      project('e2e', 2, { include: inFolder('e2e'), maxConcurrency: 40, ...FAST }),
      project('cluster', 3, { include: inFolder('cluster'), ...ONE_AT_A_TIME, ...FAST }),
      project('long', 4, { include: inFolder('long'), ...ONE_AT_A_TIME }),
    ],
  },
});
