import { readdirSync } from 'node:fs';
import { join } from 'node:path/posix';
import { fileURLToPath } from 'node:url';

/** Tests load this file from test/support, and the commands of the simulator and the search load it from dist. */
export const ROOT = fileURLToPath(
  new URL(import.meta.url.endsWith('.ts') ? '../..' : '../../..', import.meta.url),
);

/** The folders that builds, benchmarks and tests write to. */
const OUTPUT = ['native-bench/build', 'perf/results', 'test/results'];

/** Returns the sorted paths of all files below these folders of the project. It needs no git, which an archive lacks. */
export function filesIn(...folders: readonly string[]): string[] {
  return folders
    .filter(folder => !OUTPUT.includes(folder))
    .flatMap(folder =>
      readdirSync(folder, { withFileTypes: true }).flatMap(entry => {
        const path = join(folder, entry.name);
        return entry.isDirectory() ? filesIn(path) : path;
      }),
    )
    .sort();
}

export const isTestFile = (path: string): boolean => path.endsWith('.test.ts');
