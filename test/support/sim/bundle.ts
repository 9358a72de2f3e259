/**
 * Compiles a suite and the product's source into one script in memory, and loads the script. A mutant's edits are
 * applied on the way, so no file is copied or changed. Tests also play unmutated runs from a bundle, because vitest reads
 * every import through a getter, which slows a simulation down.
 */
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { isAbsolute, join, relative, sep } from 'node:path';
import { pathToFileURL } from 'node:url';
import { compileFunction } from 'node:vm';
import { ROOT } from '../project-files.js';
import { tinySource } from '../tiny/tiny.js';
import type { Edit } from './mutation.js';
import type { Playable } from './playable.js';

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

interface Variant {
  readonly edits?: readonly Edit[];
  /** Makes a tiny build (test/support/tiny). */
  readonly isTiny?: boolean;
  /** Returns the path at which a source file sees itself. By default it is its own. */
  readonly placeOf?: (path: string) => string;
}

/** Starts a build of the files `entries` and of all project files that they import. The caller writes and closes it. */
export async function openBuild(entries: readonly string[], { edits = [], isTiny, placeOf }: Variant) {
  const edited = applyEdits(edits);
  const load = (path: string) => {
    const text = edited.get(path) ?? readFileSync(path, 'utf8');
    edited.delete(path);
    const url = JSON.stringify(pathToFileURL(placeOf?.(path) ?? path));
    const source = isTiny ? tinySource(relative(ROOT, path).replaceAll(sep, '/'), text) : text;
    return source.replaceAll('import.meta.url', url);
  };
  const buildEnd = (error?: Error) => {
    if (!error && edited.size > 0) throw new Error(`${entries} does not import ${[...edited.keys()]}`);
  };
  const { rolldown } = await import('rolldown');
  return rolldown({
    input: Object.fromEntries(entries.map(entry => [entry, pathOf(entry)])),
    cwd: ROOT,
    platform: 'node',
    external: id => !id.startsWith('.') && !isAbsolute(id),
    treeshake: false,
    logLevel: 'silent',
    plugins: [{ name: 'mutation', load: id => (isAbsolute(id) ? load(id) : undefined), buildEnd }],
  });
}

/** Compiles the file `entry` and all project files that it imports into one script, with the edits applied. */
export async function bundle(
  entry: string,
  edits: readonly Edit[],
  format: 'cjs' | 'esm',
  isTiny = false,
): Promise<string> {
  const build = await openBuild([entry], { edits, isTiny });
  try {
    return (await build.generate({ format, strict: true, codeSplitting: false })).output[0].code;
  } finally {
    await build.close();
  }
}

/** Loads the scenarios of a suite, with the edits applied to the source. With `isTiny`, each run's seed draws the sizes. */
export async function loadSuite(
  suite: string,
  edits: readonly Edit[] = [],
  isTiny = false,
): Promise<readonly Playable[]> {
  const folder = `test/support/sim/${suite === 'kv' ? 'raft' : suite}`;
  const code = await bundle(`${folder}/suite`, edits, 'cjs', isTiny);
  const filename = join(ROOT, folder, 'bundled-suite.cjs');
  const load = (seed: number) => {
    const exports = {};
    const script = compileFunction(code, ['exports', 'require', '__filename', 'TINY_SEED'], { filename });
    script(exports, createRequire(filename), filename, seed);
    return (exports as { SUITE: readonly Playable[] }).SUITE;
  };
  const scenarios = load(0);
  if (!isTiny) return scenarios;
  // The sizes are constants of their modules, so each run loads the script anew.
  return scenarios.map((one, at) => ({
    ...one,
    play: (settings, follow) => load(settings.seed)[at]!.play(settings, follow),
  }));
}
