import { join } from 'node:path';
import type { Config } from '../../../broker/config/config.js';
import type { Log } from '../../../common/base/env.js';
import { logFilesIn } from '../../../storage/kv/io/redo-log.js';
import { configOf, groupsOf } from '../modules.js';
import { extraStoresIn, storeFolder } from '../store-folders.js';
import { RANGES } from '../threads/open-engine.js';

/** Warns if a stopped store has left its redo log, without which a copy of its data file is useless. */
export function warnOfLeftLogs(config: Config, log: Log): void {
  const { dataDir } = config.node;
  const folders = [
    ...groupsOf(config).map(group => configOf(config, group).node.dataDir),
    ...extraStoresIn(dataDir).map(number => storeFolder(dataDir, number)),
  ]
    .map(folder => join(folder, RANGES))
    .filter(hasLog);
  if (folders.length === 0) return;
  log.warn(
    { folders },
    'the stop lacked the time or the disk space to write all changes to data.mdb, so the files redo.* hold data: keep them, also in a copy; the next start finishes the work, and a higher shutdown.timeoutMs gives a stop more time',
  );
}

function hasLog(folder: string): boolean {
  try {
    return logFilesIn(folder).length > 0;
  } catch {
    return false; // The store has reported why its folder cannot be read.
  }
}
