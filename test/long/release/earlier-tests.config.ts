/** The configuration with which earlier-tests.test.ts runs vitest in the files of the previous release. */
import { realpathSync } from 'node:fs';
import { defineConfig, type Plugin } from 'vitest/config';
import { DEADLINE_MS } from '../../support/e2e/deadline.js';

/**
 * Tests call the commands and the plugin interface through these modules, which come from today's build. All other source
 * is the release's own, so its API client and its response schemas meet today's server.
 */
const UNDER_TEST = [
  'src/program/cli/command-line.js',
  'src/program/cli/report.js',
  'src/common/plugin/plugin.js',
];

const TODAYS_BUILD: Plugin = {
  name: 'todays-build',
  enforce: 'pre',
  resolveId(id, importer) {
    // This test reads back what `check-config` prints, which has today's keys.
    if (importer?.endsWith('/cli/cli.test.ts') && id.endsWith('/config.js'))
      return realpathSync('dist/src/broker/config/config.js');
    const path = UNDER_TEST.find(one => id.endsWith(`../${one}`));
    return path && realpathSync(`dist/${path}`);
  },
};

export default defineConfig({
  plugins: [TODAYS_BUILD],
  test: {
    root: process.cwd(),
    cache: false,
    setupFiles: ['test/support/leaks.ts', 'test/support/setup.ts'],
    server: { deps: { external: [/\/dist\//] } },
    env: { NODE_EXTRA_CA_CERTS: '' },
    // Today's tests install and run the same third-party program.
    testNamePattern: /^(?!.*emqx-client-monitor)/,
    fileParallelism: false,
    strictTags: false,
    testTimeout: 2 * DEADLINE_MS,
    hookTimeout: 2 * DEADLINE_MS,
  },
});
