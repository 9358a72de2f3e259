/** A configuration of vitest that runs unit tests on a mutant. SHOALMQ_EDITS holds the mutant's edits as JSON. */
import { defineConfig } from 'vitest/config';
import { HUNG_MS } from '../hung.js';
import { applyEdits, ROOT } from './bundle.js';

const edited = applyEdits(JSON.parse(process.env.SHOALMQ_EDITS ?? '[]'));

export default defineConfig({
  plugins: [{ name: 'mutation', enforce: 'pre', load: id => edited.get(id) }],
  test: {
    root: ROOT,
    include: ['test/**/*.test.ts'],
    setupFiles: ['test/setup.ts'],
    testTimeout: HUNG_MS,
    tags: [{ name: 'long' }],
  },
});
