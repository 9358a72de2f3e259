/**
 * Lists the test files that have taken longest in a run of CI. A file's time lasts from the start of its first test to the end
 * of its last one, and files run side by side.
 *
 *     node .ci/slowest.mjs FOLDER_WITH_REPORTS_OF_VITEST
 */
import { relative } from 'node:path';
import { testFilesIn } from './reports.mjs';

const FILES_MAX = 30;

const slowest = testFilesIn(process.argv[2])
  .map(({ name, startTime, endTime }) => ({
    file: relative('.', name),
    seconds: (endTime - startTime) / 1000,
  }))
  .sort((one, other) => other.seconds - one.seconds)
  .slice(0, FILES_MAX);
for (const { file, seconds } of slowest) console.log(`${seconds.toFixed(0).padStart(5)} s  ${file}`);
