/** Builds scripts in which the segments of a redo log are small and few, so that a short run fills and reuses them. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { ROOT } from '../../project-files.js';
import { bundle } from '../../sim/bundle.js';
import type { Edit } from '../../sim/mutation.js';

export const engineEdit = (from: string, to: string): Edit => ({
  file: 'src/storage/kv/io/logged-file',
  from,
  to,
});

const SMALL = [
  engineEdit('LOG_BYTES = 8 * 1024 * 1024', 'LOG_BYTES = 512 * 1024'),
  engineEdit('SEGMENTS_KEPT = 12', 'SEGMENTS_KEPT = 3'),
  { file: 'src/storage/kv/io/write-policy', from: 'BUSY_BYTES = 512 * 1024', to: 'BUSY_BYTES = 1' },
  { file: 'src/storage/kv/io/write-policy', from: 'BUFFER_SEGMENTS = 6', to: 'BUFFER_SEGMENTS = 2' },
  { file: 'src/storage/kv/engine/write-back', from: 'STEP_OPERATIONS = 256', to: 'STEP_OPERATIONS = 32' },
  // The steps then do not depend on the speed of the machine.
  { file: 'src/storage/kv/io/write-policy', from: 'STEPS_MS = 25', to: 'STEPS_MS = 0' },
  { file: 'src/storage/kv/io/write-policy', from: 'STEP_SHARE_MIN = 1 / 4', to: 'STEP_SHARE_MIN = 1' },
];

/** Bundles the file `entry`, and calls `use` with the path of the script. */
export async function withSmallSegments<T>(
  entry: string,
  faults: readonly Edit[],
  use: (script: string) => T,
): Promise<T> {
  // The script imports packages, so it must lie within the project.
  const folder = mkdtempSync(join(ROOT, 'dist/small-segments-'));
  try {
    const script = join(folder, 'script.js');
    writeFileSync(script, await bundle(entry, [...SMALL, ...faults], 'esm'));
    return use(script);
  } finally {
    rmSync(folder, { recursive: true });
  }
}
