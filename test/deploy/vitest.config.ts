/** `npm run test:deploy` runs the files of this folder against a Docker engine. Their names keep them out of all other commands. */
import { fileURLToPath } from 'node:url';
import { defineConfig } from 'vitest/config';
import { HUNG_MS } from '../hung.js';

export default defineConfig({
  test: {
    root: fileURLToPath(new URL('../..', import.meta.url)),
    include: ['test/deploy/*.deploy.ts'],
    globalSetup: ['test/deploy/build-image.ts'],
    // The manual and the Compose files publish the same ports.
    fileParallelism: false,
    isolate: false,
    reporters: ['verbose'],
    testTimeout: HUNG_MS,
    hookTimeout: HUNG_MS,
  },
});
