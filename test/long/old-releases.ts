/**
 * Builds earlier commits, so that their nodes can run beside those of this commit. Each is built from the clone's
 * history on first use and cached in a temporary folder, because a build takes a minute and half a gigabyte.
 */
import { execFileSync } from 'node:child_process';
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { onTestFinished } from 'vitest';
import { lacks } from '../requirements.js';

/** Release 0.1.0. It has storage version 2, and the nodes of its clusters forward no messages. */
export const FIRST_RELEASE = '3897a07';
/** Release 0.2.0, which keeps sessions and retained messages in the cluster's ranges. */
export const SECOND_RELEASE = 'a934f5c';
/** Release 0.3.0, the oldest whose nodes must run beside those of this commit. */
export const THIRD_RELEASE = 'b3d3f40';
/** Release 0.4.0. */
export const FOURTH_RELEASE = '9bcab78';
/** Release 0.5.0. */
export const FIFTH_RELEASE = '0a99c09';
/** Release 0.6.0. */
export const SIXTH_RELEASE = 'a1bcc2e';
/** Release 0.7.0. */
export const SEVENTH_RELEASE = '43aa1a0';
/** Release 0.8.0. */
export const EIGHTH_RELEASE = '78d8096';
/** Release 0.9.0. */
export const NINTH_RELEASE = '7f839ab';
/** Release 0.10.0. */
export const TENTH_RELEASE = 'c992934';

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
  const folder = execFileSync('test/long/build-release.sh', [commit], { encoding: 'utf8', stdio: 'pipe' });
  return resolve(folder.trim(), 'dist/cli.js');
}

/** The constants that a release raises when it changes commands, records or frames. */
const VERSIONS = [
  ['kv/replicated/records.js', 'RANGE_VERSION'],
  ['contract/hosts.js', 'FRAME_VERSION'],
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
  execFileSync(process.execPath, [resolve('src/node/bundle.js')], { cwd: folder });
  return join(folder, 'dist/cli.js');
}
