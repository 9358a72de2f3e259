/**
 * Runs the tests of the previous release against today's build. Today's tests change with the product, and these cannot, so they
 * show whether programs that were written for that release still work.
 *
 * When one of them fails, fix the product. earlier-tests.ts lists each exception with its reason: a corrected wrong result,
 * a reworded message, a list that has grown, or a change that has an upgrade step in the changelog.
 */
import { execFileSync } from 'node:child_process';
import { copyFileSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { configMarkdown } from '../../../src/broker/config/keys.js';
import { lacksCommit, PREVIOUS_RELEASE } from '../../support/long/old-releases.js';
import { EXCEPTIONS, SUITES } from '../../support/long/release/earlier-tests.js';
import { SEED } from '../../support/seed.js';
import { RunningCommand } from '../../support/unit/program/cli/command.js';

/** Returns a folder with the release's files, in which `dist` and the name `shoalmq` lead to today's build. */
function unpack(): string {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-earlier-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  execFileSync('sh', ['-c', 'git archive "$1" | tar x -C "$0"', folder, PREVIOUS_RELEASE]);
  for (const name of ['dist', 'node_modules']) symlinkSync(resolve(name), join(folder, name));
  copyFileSync('package.json', join(folder, 'package.json'));
  writeFileSync(
    join(folder, 'docs/configuration.md'),
    `<!-- config:begin -->\n${configMarkdown()}\n<!-- config:end -->`,
  );
  for (const { file, was, is } of EXCEPTIONS) {
    const path = join(folder, 'test', file);
    const parts = readFileSync(path, 'utf8').split(was);
    expect(parts.length - 1, `occurrences of ${was} in ${file}`).toBe(1);
    writeFileSync(path, parts.join(is));
  }
  return folder;
}

it.skipIf(lacksCommit(PREVIOUS_RELEASE))('passes the tests of the previous release', async () => {
  const files = SUITES.map(name => `test/${name}.test.ts`);
  const config = resolve('test/long/release/earlier-tests.config.ts');
  const args = [resolve('node_modules/vitest/vitest.mjs'), 'run', '--config', config, ...files];
  const folder = unpack();
  const env = {
    ...process.env,
    NO_COLOR: '1',
    SHOALMQ_CASES: '1',
    SHOALMQ_SEED: String(SEED),
  };
  const { code, stdout, stderr } = await new RunningCommand(process.execPath, args, folder, env).outcome();
  expect(code, stdout + stderr).toBe(0);
  expect(stdout).toContain(`Test Files  ${files.length} passed`);
});
