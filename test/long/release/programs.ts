/** Finds the programs that a test needs on the PATH, or installs them once from conda-forge. */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, renameSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';

/** Returns the path of each program, or the reason why they are not available. `name` names their folder. */
export function findPrograms(
  name: string,
  programs: readonly string[],
  packages: readonly string[],
): ReadonlyMap<string, string> | string {
  const prefix = join(tmpdir(), `shoalmq-${name}`);
  const folders = [...(process.env.PATH ?? '').split(delimiter), join(prefix, 'bin')];
  const find = () =>
    new Map(
      programs.flatMap(program => {
        const folder = folders.find(one => existsSync(join(one, program)));
        return folder === undefined ? [] : [[program, join(folder, program)] as const];
      }),
    );
  if (find().size < programs.length) {
    const why = install(prefix, packages);
    if (why !== undefined) return `${programs.join(', ')} are not all here, and ${why}`;
  }
  return find();
}

function install(prefix: string, packages: readonly string[]): string | undefined {
  mkdirSync(tmpdir(), { recursive: true });
  // Another run may install them at the same time. The first installation to finish is kept.
  const made = mkdtempSync(`${prefix}-`);
  const args = ['create', '--yes', '--quiet', '--prefix', made, '--channel', 'conda-forge', ...packages];
  const { status, error, stderr } = spawnSync('micromamba', args, { encoding: 'utf8' });
  try {
    if (error !== undefined) return 'there is no micromamba to install them';
    if (status !== 0) return `micromamba cannot install them: ${stderr.trim().split('\n').at(-1)}`;
    if (!existsSync(prefix)) renameSync(made, prefix);
    return undefined;
  } finally {
    rmSync(made, { recursive: true, force: true });
  }
}
