/**
 * Builds of earlier commits, to start nodes of them beside those of this one. Made from the clone's history when they are first
 * wanted, and kept in a folder for temporary files: a build takes a minute, and half of a gigabyte.
 */
import { execFileSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { afterAll } from 'vitest';

/** The first that people have stored data with: storage version 2, a cluster of brokers that pass no messages on. */
export const FIRST_RELEASE = '3897a07';
/** The one before this, with stored sessions and retained messages in the cluster's ranges. */
export const LAST_RELEASE = '2d5348c';

const FOLDER = resolve(process.env.SHOALMQ_RELEASES ?? join(tmpdir(), 'shoalmq-releases'));

/** Why there can be no build of it here; undefined: there can. */
export function missing(commit: string): string | undefined {
  try {
    execFileSync('git', ['cat-file', '-e', `${commit}^{commit}`], { stdio: 'ignore' });
    return undefined;
  } catch {
    return `commit ${commit} is not in this clone: fetch its whole history ("git fetch --unshallow")`;
  }
}

/** The command `shoalmq` of that commit, as a file for `node`. Builds it if need be. */
export function commandOf(commit: string): string {
  const folder = join(FOLDER, commit);
  const command = join(folder, 'dist/cli.js');
  if (existsSync(command)) return command;
  mkdirSync(FOLDER, { recursive: true });
  // Another suite may want it at the same time: each builds its own, and the first one stays.
  const made = mkdtempSync(join(FOLDER, `${commit}-`));
  const run = (line: string) => execFileSync('sh', ['-c', line, made, commit], { stdio: 'pipe' });
  try {
    run('git archive "$1" | tar x -C "$0"');
    run('cd "$0" && npm ci --no-audit --no-fund --no-progress && { [ -f dist/cli.js ] || npm run build; }');
    renameSync(made, folder);
  } catch (error) {
    if (!existsSync(command)) throw error;
  } finally {
    rmSync(made, { recursive: true, force: true });
  }
  return command;
}

/** What a release raises that changes commands, records or frames. */
const LEVELS = [
  ['kv/replicated/records.js', 'RANGE_VERSION'],
  ['contract/hosts.js', 'FRAME_VERSION'],
] as const;

/** The command of this build with higher levels, as a later release will have them. It is gone after the tests of this suite. */
export function commandOfNext(): string {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-next-'));
  afterAll(() => rmSync(folder, { recursive: true }));
  cpSync('dist', join(folder, 'dist'), { recursive: true });
  cpSync('package.json', join(folder, 'package.json'));
  symlinkSync(resolve('node_modules'), join(folder, 'node_modules'));
  for (const [path, name] of LEVELS) {
    const file = join(folder, 'dist/src', path);
    const text = readFileSync(file, 'utf8');
    const raised = text.replace(new RegExp(`(?<=const ${name} = )\\d+`), level => `${Number(level) + 1}`);
    if (raised === text) throw new Error(`${file} has no ${name}`);
    writeFileSync(file, raised);
  }
  execFileSync(process.execPath, [resolve('src/node/bundle.js')], { cwd: folder });
  return join(folder, 'dist/cli.js');
}
