/**
 * Fails unless each test in the manual's table of guarantees has passed in this run of CI. A tag, a skip or a renaming
 * therefore cannot take such a test out of CI unnoticed.
 *
 *     node .ci/guarantees.mjs PAGE FOLDER_WITH_REPORTS_OF_VITEST
 */
import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { testFilesIn } from './reports.mjs';

const [page, folder] = process.argv.slice(2);
const files = testFilesIn(folder);
const [, table] = /^\| guarantee \|.*\n.*\n((?:\|.*\n)+)/m.exec(readFileSync(page, 'utf8'));
const rows = table.trimEnd().split('\n');

/** Returns the tests of a file whose names contain `title`. */
const testsOf = (file, title) =>
  files
    .filter(({ name }) => name === resolve(`test/${file}.test.ts`))
    .flatMap(({ assertionResults }) => assertionResults)
    .filter(({ fullName }) => fullName.includes(title));

function problemsOf(row) {
  const [, guarantee, cell] = row.split('|').map(text => text.trim());
  const named = [...cell.matchAll(/`([^`]+)`(?: "([^"]+)")?/g)];
  if (named.length === 0) return [`${guarantee}: the row names no test`];
  return named.flatMap(([text, file, title = '']) => {
    const tests = testsOf(file, title);
    if (tests.length === 0) return [`${guarantee}: CI has no test ${text}`];
    // A run that selects other tests of the file reports this one as skipped.
    const passed = new Set(tests.filter(({ status }) => status === 'passed').map(({ fullName }) => fullName));
    return tests
      .filter(({ fullName, status }) => status === 'failed' || !passed.has(fullName))
      .map(({ fullName, status }) => `${guarantee}: ${file} "${fullName}": ${status}`);
  });
}

const problems = rows.flatMap(problemsOf);
if (problems.length === 0) console.log(`The tests of all ${rows.length} guarantees have passed.`);
else {
  console.error([`These tests of ${page} must run and pass in CI:`, ...problems].join('\n  '));
  process.exitCode = 1;
}
