/** A test file's fingerprint is a hash of everything that its result depends on. A saved result holds while it is unchanged. */
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { filesIn, isTestFile } from '../project-files.js';

/** The contents of files by their paths. */
export type Sources = ReadonlyMap<string, string>;

const SETTING = /^(SHOALMQ|E2E)_(?!JOBS$)/;
/** Matches the path of a file of the manual, and the text of a test that names one. */
const MANUAL = /\bdocs\/|\.md\b/;
/** The tests at the top of test/ check the whole source tree. */
const TREE_CHECK = /^test\/[^/]+$/;

const hashOf = (value: unknown): string => createHash('sha256').update(JSON.stringify(value)).digest('hex');

export function readProject(): Sources {
  const top = ['package.json', 'package-lock.json', 'tsconfig.json', 'README.md', 'CHANGELOG.md'];
  const paths = [...top, ...filesIn('src', 'workers', 'perf', 'native-bench', 'test', 'docs')];
  return new Map(paths.map(path => [path, readFileSync(path, 'latin1')]));
}

/**
 * Returns the fingerprint of each test file. It covers the file itself, the product, all harnesses, the version of Node.js
 * and the tests' environment variables. It covers the manual only if the file names a part of it.
 */
export function fingerprintsOf(sources: Sources, env: NodeJS.ProcessEnv): Map<string, string> {
  const files = [...sources];
  const tests = files.filter(([path]) => isTestFile(path));
  const settings = Object.entries(env).filter(([name]) => SETTING.test(name));
  const code = files.filter(([path]) => !isTestFile(path) && !MANUAL.test(path));
  const common = hashOf([process.version, settings.sort(), code]);
  const manual = hashOf(files.filter(([path]) => MANUAL.test(path)));
  return new Map(
    tests.map(([path, text]) => {
      const own = TREE_CHECK.test(path) ? [tests, manual] : [text, MANUAL.test(text) && manual];
      return [path, hashOf([common, own])];
    }),
  );
}
