/** The `shoalmq` script of a tiny build (tiny.ts), for tests with real nodes. The seed is in `SHOALMQ_TINY`. */
import { existsSync, mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync, statSync } from 'node:fs';
import { join, relative } from 'node:path';
import { ROOT } from '../project-files.js';
import { openBuild } from '../sim/bundle.js';

/** The build imports packages, so it must lie within the project. */
const FOLDER = join(ROOT, 'dist/tiny');
const COMMAND = 'src/program/cli/cli';

let command: Promise<string> | undefined;

/** Returns the path of the script. It is built once after each `npm run build`. */
export function tinyCommand(): Promise<string> {
  return (command ??= build());
}

async function build(): Promise<string> {
  const name = String(statSync(join(ROOT, 'dist/cli.js')).mtimeMs);
  const folder = join(FOLDER, name);
  if (existsSync(folder)) return join(folder, `${COMMAND}.js`);
  mkdirSync(FOLDER, { recursive: true });
  for (const old of readdirSync(FOLDER))
    if (!old.startsWith(name)) rmSync(join(FOLDER, old), { recursive: true, force: true });
  const workers = readdirSync(join(ROOT, 'workers')).map(file => `workers/${file.replace(/\.ts$/, '')}`);
  const placeOf = (path: string) => join(folder, relative(ROOT, path));
  const bundle = await openBuild([COMMAND, ...workers], { isTiny: true, placeOf });
  // Another test may build at the same time. Each uses its own folder, and the first to finish wins.
  const scratch = mkdtempSync(`${folder}-`);
  try {
    await bundle.write({ dir: scratch });
    renameSync(scratch, folder);
  } catch (error) {
    if (!existsSync(folder)) throw error;
  } finally {
    await bundle.close();
    rmSync(scratch, { recursive: true, force: true });
  }
  return join(folder, `${COMMAND}.js`);
}
