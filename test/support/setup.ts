/**
 * Runs before every test file: seeds the property tests, has released buffers overwritten, and makes a failed
 * test print how to repeat it.
 */
import * as fc from 'fast-check';
import { beforeEach } from 'vitest';
import { BUFFERS } from '../../src/common/base/buffer-pool.js';
import { CASES, cases, SEED } from './seed.js';

fc.configureGlobal({ seed: SEED, numRuns: cases(100) });
BUFFERS.overwrites = true;

beforeEach(({ onTestFailed }) => {
  onTestFailed(() =>
    console.error(`Set SHOALMQ_SEED=${SEED} SHOALMQ_CASES=${CASES} to repeat this test with the same cases.`),
  );
});
