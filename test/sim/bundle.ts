/**
 * Compiles a suite and the product's source into one script in memory, and loads the script. A mutant's edits are
 * applied on the way, so no file is copied or changed. Tests also play unmutated runs from a bundle, because vitest reads
 * every import through a getter, which slows a simulation down.
 */
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { isAbsolute, join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { compileFunction } from 'node:vm';
import type { Edit } from './mutation.js';
import type { Playable } from './playable.js';

/** Tests load this file from test/sim, and `npm run sim` loads it from dist/test/sim. */
export const ROOT = fileURLToPath(
  new URL(import.meta.url.endsWith('.ts') ? '../..' : '../../..', import.meta.url),
);

const pathOf = (file: string) => join(ROOT, `${file}.ts`);

export function sourceOf(file: string): string {
  return readFileSync(pathOf(file), 'utf8');
}

/** Returns the edited source of each file that the edits name, by absolute path. Throws unless each anchor occurs once. */
export function applyEdits(edits: readonly Edit[]): Map<string, string> {
  const sources = new Map<string, string>();
  for (const { file, from, to } of edits) {
    const anchor = new RegExp(from.replace(/[$()*+.?[\\\]^{|}]/g, '\\$&').replace(/\s+/g, '\\s+'));
    const parts = (sources.get(pathOf(file)) ?? sourceOf(file)).split(anchor);
    if (parts.length !== 2)
      throw new Error(`"${from}" occurs ${parts.length - 1} times in ${file}.ts, not once`);
    sources.set(pathOf(file), parts.join(to));
  }
  return sources;
}

/** Compiles the file `entry` and all project files that it imports into one script, with the edits applied. */
export async function bundle(entry: string, edits: readonly Edit[], format: 'cjs' | 'esm'): Promise<string> {
  const edited = applyEdits(edits);
  const load = (path: string) =>
    (edited.get(path) ?? readFileSync(path, 'utf8')).replaceAll(
      'import.meta.url',
      JSON.stringify(pathToFileURL(path)),
    );
  const { rolldown } = await import('rolldown');
  const build = await rolldown({
    input: pathOf(entry),
    cwd: ROOT,
    platform: 'node',
    external: id => !id.startsWith('.') && !isAbsolute(id),
    treeshake: false,
    logLevel: 'silent',
    plugins: [{ name: 'mutation', load: id => (isAbsolute(id) ? load(id) : undefined) }],
  });
  try {
    const [chunk] = (await build.generate({ format, strict: true })).output;
    const unused = [...edited.keys()].find(path => !chunk.moduleIds.includes(path));
    if (unused !== undefined) throw new Error(`${entry}.ts does not import ${unused}`);
    return chunk.code;
  } finally {
    await build.close();
  }
}

/** Loads the scenarios of a suite, with the edits applied to the source. */
export async function loadSuite(suite: string, edits: readonly Edit[] = []): Promise<readonly Playable[]> {
  const folder = `test/sim/${suite === 'kv' ? 'raft' : suite}`;
  const code = await bundle(`${folder}/suite`, edits, 'cjs');
  const filename = join(ROOT, folder, 'bundled-suite.cjs');
  const exports = {};
  const script = compileFunction(code, ['exports', 'require', '__filename'], { filename });
  script(exports, createRequire(filename), filename);
  return (exports as { SUITE: readonly Playable[] }).SUITE;
}
