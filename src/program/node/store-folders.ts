import { existsSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { ShoalError } from '../../common/base/errors.js';
import { makeDirectoryDurably, syncDirectory, writeDurablySync } from '../../common/base/io/durable-file.js';
import { isPresent } from '../../storage/kv/io/optional-files.js';

/**
 * The extra stores of the default group (`threads.apply`) are numbered from 1. Each has a folder that is laid out
 * like a data directory, and a marker outside it, so that the loss of the folder is detected.
 */
const STORES = 'stores';
const MARKER = /^store-([1-9]\d{0,2})-made$/;
/** A store that is no longer configured writes this file into its folder once it has handed over all ranges. */
const RETIRED = 'retired';
/** The folder of a retired store has this name while it is deleted. */
const DISCARDED = 'discarded';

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
  rmSync(join(dataDir, STORES, DISCARDED), { recursive: true, force: true });
  for (const number of folders.filter(one => isRetired(dataDir, one))) deleteStore(dataDir, number);
  for (const number of numbers) {
    const [folder, marker] = [storeFolder(dataDir, number), markerOf(dataDir, number)];
    if (isPresent(marker) && !isPresent(folder))
      throw new ShoalError('SHOAL_STORAGE_CORRUPT', `${folder} is missing, with all that was stored`);
    makeDirectoryDurably(folder);
    if (!isPresent(marker)) writeDurablySync(marker, '');
  }
}

/** A power cut must leave neither a marker without its folder nor a part of a folder, because both prevent a start. */
function deleteStore(dataDir: string, number: number): void {
  const discarded = join(dataDir, STORES, DISCARDED);
  rmSync(markerOf(dataDir, number), { force: true });
  syncDirectory(dataDir);
  renameSync(storeFolder(dataDir, number), discarded);
  syncDirectory(dirname(discarded));
  rmSync(discarded, { recursive: true });
}

/** Lets the next start delete a store's folder. */
export function markRetired(folder: string): void {
  writeDurablySync(join(folder, RETIRED), '');
}
