/** An older layout has the names of the logs and of the state without the underscore that hides them from other programs. */
import { readdirSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { parseFileName } from './file-names.js';
import { readState } from './folder-state.js';

const OLD_STATE = 'state.json';
const OLD_LEFTOVERS = ['unfinished.tmp', 'state.json.new'];

/** Renames the files of a tenant's folder, and leaves other entries of the directory alone. A crash may interrupt it anywhere. */
export function migrateNames(folder: string): void {
  const names = namesIn(folder);
  const logs = names.filter(name => parseFileName(`_${name}`) !== undefined);
  const states = names.filter(name => name === OLD_STATE);
  if (logs.length + states.length === 0) return;
  const hasFiles = logs.length > 0 || names.some(name => parseFileName(name) !== undefined);
  if (!hasFiles && readState(folder, OLD_STATE) === undefined) return;
  for (const name of OLD_LEFTOVERS) rmSync(join(folder, name), { force: true });
  for (const name of [...logs, ...states]) renameSync(join(folder, name), join(folder, `_${name}`));
}

function namesIn(folder: string): string[] {
  try {
    return readdirSync(folder);
  } catch {
    return [];
  }
}
