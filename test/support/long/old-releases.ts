/**
 * Builds earlier commits, so that tests can upgrade their nodes to this commit. Each is built from the clone's
 * history on first use and cached in a temporary folder, because a build takes a minute and half a gigabyte.
 */
import { execFileSync } from 'node:child_process';
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { onTestFinished } from 'vitest';
import { lacks } from '../requirements.js';

/** Release 0.13.0, the only one whose nodes must run beside those of this commit. `.ci/run` reads this line. */
export const PREVIOUS_RELEASE = '3187049';

/** The commit of each release. This commit must open the data that any of them has stored. */
export const RELEASES = {
  '0.1.0': '3897a07',
  '0.2.0': 'a934f5c',
  '0.3.0': 'b3d3f40',
  '0.4.0': '9bcab78',
  '0.5.0': '0a99c09',
  '0.6.0': 'a1bcc2e',
  '0.7.0': '43aa1a0',
  '0.8.0': '78d8096',
  '0.9.0': '7f839ab',
  '0.10.0': 'c992934',
  '0.11.0': 'c6048a7',
  '0.12.0': 'a8a4728',
  '0.13.0': '3187049',
} as const;

/** Returns whether to skip a suite because this clone lacks `commit`. */
export function lacksCommit(commit: string): boolean {
  try {
    execFileSync('git', ['cat-file', '-e', `${commit}^{commit}`], { stdio: 'ignore' });
    return false;
  } catch {
    return lacks(`commit ${commit} is not in this clone: fetch its whole history ("git fetch --unshallow")`);
  }
}

/** Returns the path of the `shoalmq` script of `commit`, and builds it first if necessary. */
export function commandOf(commit: string): string {
  const folder = execFileSync('test/support/long/build-release.sh', [commit], {
    encoding: 'utf8',
    stdio: 'pipe',
  });
  return resolve(folder.trim(), 'dist/cli.js');
}

/** The constants that a release raises when it changes commands, records or frames. */
const VERSIONS = [
  ['storage/kv/replicated/records.js', 'RANGE_VERSION'],
  ['common/contract/hosts.js', 'FRAME_VERSION'],
] as const;

/**
 * Returns the `shoalmq` script of a copy of this build with higher version numbers, as a later release will have. The
 * copy is removed when the current test ends.
 */
export function commandOfNext(): string {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-next-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  cpSync('dist', join(folder, 'dist'), { recursive: true });
  cpSync('package.json', join(folder, 'package.json'));
  symlinkSync(resolve('node_modules'), join(folder, 'node_modules'));
  for (const [path, name] of VERSIONS) {
    const file = join(folder, 'dist/src', path);
    const text = readFileSync(file, 'utf8');
    const raised = text.replace(new RegExp(`(?<=const ${name} = )\\d+`), version => `${Number(version) + 1}`);
    if (raised === text) throw new Error(`${file} has no ${name}`);
    writeFileSync(file, raised);
  }
  for (const source of ['src', 'workers']) cpSync(source, join(folder, source), { recursive: true });
  cpSync('tsconfig.json', join(folder, 'tsconfig.json'));
  execFileSync(process.execPath, [resolve('src/program/node/bundle.js')], { cwd: folder });
  return join(folder, 'dist/cli.js');
}
