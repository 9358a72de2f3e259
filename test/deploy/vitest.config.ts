/**
 * `npm run test:deploy` runs the files of this folder against a Docker engine. Their names keep them out of all other commands.
 *
 * They build the image, and run the manual's lines, restricted containers, both Compose files, and loads that fill limits of
 * 256 and 512 MiB. They need `mosquitto_pub` and the ports of the Compose files.
 *
 * | setting | effect |
 * | --- | --- |
 * | `SHOALMQ_IMAGE=NAME` | tests an existing image |
 * | `SHOALMQ_ROOM_MIB=60` | makes the floods of logins shorter |
 * | `SHOALMQ_TIME_SCALE=5 E2E_WAIT_MS=300000` | suits an emulated machine |
 */
import { fileURLToPath } from 'node:url';
import { defineConfig } from 'vitest/config';
import { HUNG_MS } from '../support/hung.js';

export default defineConfig({
  test: {
    root: fileURLToPath(new URL('../..', import.meta.url)),
    include: ['test/deploy/*.deploy.ts'],
    globalSetup: ['test/support/deploy/build-image.ts'],
    // The manual and the Compose files publish the same ports.
    fileParallelism: false,
    isolate: false,
    reporters: ['verbose'],
    testTimeout: HUNG_MS,
    hookTimeout: HUNG_MS,
  },
});
