import { existsSync, mkdirSync, readdirSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { ShoalError } from '../base/errors.js';
import { syncDirectory, writeDurablySync } from '../base/io/durable-file.js';
import { PRIVATE_FOLDER } from '../base/io/private-file.js';

/**
 * The extra stores of the default group (`threads.apply`) are numbered from 1. Each has a folder that is laid out
 * like a data directory, and a marker outside it, so that the loss of the folder is detected.
 */
const STORES = 'stores';
const MARKER = /^store-([1-9]\d{0,2})-made$/;
/** A store that is no longer configured writes this file into its folder once it has handed over all ranges. */
const RETIRED = 'retired';

export function storeFolder(dataDir: string, number: number): string {
  return join(dataDir, STORES, String(number));
}

function markerOf(dataDir: string, number: number): string {
  return join(dataDir, `store-${number}-made`);
}

function markedIn(dataDir: string): number[] {
  let names: string[];
  try {
    names = readdirSync(dataDir);
  } catch {
    return []; // Opening the directory reports why it cannot be used.
  }
  return names
    .flatMap(name => MARKER.exec(name)?.slice(1).map(Number) ?? [])
    .sort((one, other) => one - other);
}

function isRetired(dataDir: string, number: number): boolean {
  return existsSync(join(storeFolder(dataDir, number), RETIRED));
}

/** Returns the numbers of the extra stores that may hold data. */
export function extraStoresIn(dataDir: string): number[] {
  return markedIn(dataDir).filter(number => !isRetired(dataDir, number));
}

/**
 * Deletes the retired stores, and creates the folders of the stores in `numbers`. The caller holds the directory's
 * lock. Throws SHOAL_STORAGE_CORRUPT if a store's folder has vanished.
 */
export function prepareStoreFolders(dataDir: string, numbers: readonly number[]): void {
  const folders = existsSync(join(dataDir, STORES)) ? readdirSync(join(dataDir, STORES)).map(Number) : [];
  for (const number of folders.filter(one => isRetired(dataDir, one))) {
    rmSync(markerOf(dataDir, number), { force: true });
    rmSync(storeFolder(dataDir, number), { recursive: true });
  }
  for (const number of numbers) {
    const [folder, marker] = [storeFolder(dataDir, number), markerOf(dataDir, number)];
    if (existsSync(marker) && !existsSync(folder))
      throw new ShoalError('SHOAL_STORAGE_CORRUPT', `${folder} is missing, with all that was stored`);
    mkdirSync(folder, { recursive: true, mode: PRIVATE_FOLDER });
    if (existsSync(marker)) continue;
    // A marker that outlasted its folder in a power cut would prevent the next start.
    syncDirectory(dirname(folder));
    writeDurablySync(marker, '');
  }
}

/** Lets the next start delete a store's folder. */
export function markRetired(folder: string): void {
  writeDurablySync(join(folder, RETIRED), '');
}
