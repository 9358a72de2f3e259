/**
 * Shows that the test of each fault passes as it is, and fails with the fault put back. The test files are bundled with and
 * without the edits, so the source stays untouched, and one child process runs all bundles.
 */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import type { JsonAssertionResult } from 'vitest/reporters';
import { HUNG_MS } from './support/hung.js';
import { FAULTS } from './support/past-faults.js';
import { ROOT } from './support/project-files.js';
import { applyEdits, bundle } from './support/sim/bundle.js';

const escaped = (text: string) => text.replace(/\W/g, '\\$&');
/** An edited bundle runs only the test of its own fault. */
const NAMES = FAULTS.map(
  ({ about, file, test }) => `(${escaped(about)}|${escaped(file)}) .*${escaped(test)}`,
);

/** Node.js loads the bundles itself, because vitest would transform each of them. */
const CONFIG = `{
  strictTags: false,
  testTimeout: ${HUNG_MS},
  testNamePattern: /${NAMES.join('|')}/,
  server: { deps: { external: [/bundle-/] } },
  reporters: 'json',
  outputFile: 'report.json',
}`;

/** Writes a project with one suite for each fault, named by `about`, and one for each unedited test file, named by `file`. */
async function writeProject(folder: string): Promise<void> {
  const unedited = [...new Set(FAULTS.map(({ file }) => file))].map(file => ({
    about: file,
    file,
    edits: [],
  }));
  const lines = ["import { describe } from 'vitest';"];
  for (const [at, { about, file, edits }] of [...unedited, ...FAULTS].entries()) {
    writeFileSync(join(folder, `bundle-${at}.mjs`), await bundle(file, edits, 'esm'));
    lines.push(`describe(${JSON.stringify(about)}, () => import('./bundle-${at}.mjs'));`);
  }
  writeFileSync(join(folder, 'all.test.js'), lines.join('\n'));
  writeFileSync(join(folder, 'vitest.config.js'), `export default { test: ${CONFIG} };`);
}

function runProject(folder: string): JsonAssertionResult[] {
  const command = [join(ROOT, 'node_modules/vitest/vitest.mjs'), 'run'];
  const { error } = spawnSync(process.execPath, command, {
    cwd: folder,
    stdio: ['ignore', 'ignore', 'inherit'],
    timeout: HUNG_MS,
  });
  if (error !== undefined) throw error;
  const [{ message, assertionResults }] = JSON.parse(
    readFileSync(join(folder, 'report.json'), 'utf8'),
  ).testResults;
  expect(message, 'the error in loading the bundles').toBe('');
  return assertionResults;
}

it('the edits of all past faults fit the source', () => {
  for (const { edits } of FAULTS) applyEdits(edits);
});

describe('a scripted test catches the fault that', { tags: 'long' }, () => {
  let results: JsonAssertionResult[];

  beforeAll(async () => {
    // The bundles import packages, so they must lie within the project.
    const folder = mkdtempSync(join(ROOT, 'dist/faults-'));
    try {
      await writeProject(folder);
      results = runProject(folder);
    } finally {
      rmSync(folder, { recursive: true });
    }
  });

  for (const { about, file, test } of FAULTS)
    it(about, () => {
      const resultsIn = (suite: string) =>
        results.filter(({ ancestorTitles, title }) => ancestorTitles[0] === suite && title.includes(test));
      expect(resultsIn(file), 'without the fault').toMatchObject([{ status: 'passed', failureMessages: [] }]);
      expect(resultsIn(about), 'with the fault').toMatchObject([{ status: 'failed' }]);
      // These errors mean that an edit uses a name that the source no longer has.
      expect(resultsIn(about)[0].failureMessages.join('\n')).not.toMatch(/^(Reference|Type)Error/m);
    });
});
