/**
 * Lists the failed tests of a run of CI, so that the end of its long log names them.
 *
 *     node .ci/failures.mjs FOLDER_WITH_REPORTS_OF_VITEST
 */
import { relative } from 'node:path';
import { testFilesIn } from './reports.mjs';

const LINES_MAX = 6;

function print(title, message) {
  console.log([`FAILED ${title}`, ...message.split('\n').slice(0, LINES_MAX)].join('\n  '));
}

const failed = testFilesIn(process.argv[2]).filter(({ status }) => status === 'failed');
for (const { name, message, assertionResults } of failed) {
  const file = relative('.', name);
  const tests = assertionResults.filter(({ status }) => status === 'failed');
  if (tests.length === 0) print(file, message);
  for (const { fullName, failureMessages } of tests)
    print(`${file}: ${fullName}`, failureMessages.join('\n'));
}
if (failed.length === 0)
  console.log('No report names a failed test. Search the failed steps for other errors.');
