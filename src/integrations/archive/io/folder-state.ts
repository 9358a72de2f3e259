import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { writeDurablySync } from '../../../common/base/io/durable-file.js';
import type { ArchiveSettings } from '../archive.js';
import type { Coverage } from '../gaps.js';
import { hiddenIf } from './file-names.js';

export const STATE_FILE = 'state.json';

/** The content of a tenant's state file. Its periods begin at cluster times. */
export interface FolderState extends Coverage {
  readonly format: 1;
  readonly tenant: string;
  readonly createdAtMs: number;
  /** The last settings, which keep applying to the files when the tenant is no longer configured. */
  readonly settings: ArchiveSettings;
  /** The folder has at least this many Parquet files, unless another program has removed some. */
  readonly parquetFiles: number;
}

export function hasHiddenState(folder: string): boolean {
  return existsSync(join(folder, hiddenIf(true, STATE_FILE)));
}

/** Returns undefined if the folder has no valid state. */
export function readState(folder: string): FolderState | undefined {
  const name = hiddenIf(hasHiddenState(folder), STATE_FILE);
  try {
    const state = JSON.parse(readFileSync(join(folder, name), 'utf8')) as FolderState;
    const { format, tenant, createdAtMs, deletedUntilMs, parquetFiles, settings, periods, gaps } = state;
    const times = [...periods.map(one => one.fromMs), ...gaps.flatMap(one => [one.fromMs, one.toMs])];
    const numbers = [
      createdAtMs,
      deletedUntilMs,
      parquetFiles,
      settings.keepDays,
      settings.bytesMax,
      ...times,
    ];
    const texts = [tenant, ...[settings, ...periods].flatMap(({ filters }) => [...filters])];
    const isValid =
      format === 1 && numbers.every(Number.isFinite) && texts.every(one => typeof one === 'string');
    return isValid ? state : undefined;
  } catch {
    return undefined;
  }
}

export function writeState(folder: string, state: FolderState, isHidden = false): void {
  writeDurablySync(join(folder, hiddenIf(isHidden, STATE_FILE)), JSON.stringify(state));
}
