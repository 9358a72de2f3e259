import { freeBytesOf } from './disk.js';

/** The sizes that `storage.pages` names. A volume counts the write of either page as one operation. */
export const PAGE_BYTES = { auto: undefined, small: 4096, large: 16_384 } as const;

/** A smaller disk soon has no room for large write buffers, and its frequent commits are cheaper with small pages. */
const LARGE_PAGES_DISK_BYTES_MIN = 1024 * 1024 * 1024;

/**
 * Returns the size of the pages of a new data file, or undefined for that of the system. A cluster's node keeps the size of
 * earlier releases, because some messages take more space in large pages, and a new disk must hold what its equal peers hold.
 */
export function pageBytesFor(
  setting: keyof typeof PAGE_BYTES,
  dataDir: string,
  isClustered: boolean,
): number | undefined {
  if (setting !== 'auto') return PAGE_BYTES[setting];
  return isClustered || freeBytesOf(dataDir) < LARGE_PAGES_DISK_BYTES_MIN ? undefined : PAGE_BYTES.large;
}
