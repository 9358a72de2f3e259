/**
 * Recognises the record of a stop after which a release before 0.8.0 has served the directory. Those releases
 * leave the record in place, and its wills would then replace newer statuses.
 *
 * A stop that leaves work closes the directory to them. A record can therefore be stale only if release 0.8.0
 * has written it, or if its stop was killed. In doubt a record is current, because it has the only copy of its wills.
 */
import { statSync } from 'node:fs';
import { join } from 'node:path';
import type { NodeStop } from '../../contract/stop.js';
import { isClosedToOldReleases, STOP_FILE } from '../../kv/io/data-dir.js';
import { TENANT_SERVICES } from '../../kv/keys.js';
import { STOP_VERSION } from '../../kv/replicated/records.js';
import { savedClockOf } from '../process/persistent-clock.js';

/** The highest value of `shutdown.timeoutMs`. */
const STOP_MS_MAX = 600_000;

/** Call it before a node starts on the directory. It changes no stored data. */
export async function isStale(dataDir: string, stop: NodeStop): Promise<boolean> {
  return !isClosedToOldReleases(dataDir) && wasStartedAfter(dataDir, stop) && (await hasOldFormat(dataDir));
}

function wasStartedAfter(dataDir: string, { atMs }: NodeStop): boolean {
  const clock = savedClockOf(dataDir);
  if (clock === undefined) return false;
  if (clock.nowMs > atMs + STOP_MS_MAX) return true;
  const writtenMs = (name: string) => statSync(join(dataDir, name), { throwIfNoEntry: false })?.mtimeMs ?? 0;
  const recordedMs = writtenMs(STOP_FILE);
  // Each start writes a new token. The files of a copy may have later times, whose order means nothing.
  return recordedMs <= clock.nowMs + clock.aheadMs && writtenMs('admin.token') > recordedMs;
}

/** Returns whether an old release can open the ranges. If it cannot, the later start has failed. */
async function hasOldFormat(dataDir: string): Promise<boolean> {
  const { LmdbEngine } = await import('../../kv/io/lmdb-engine.js');
  const { heldRanges } = await import('../../store/transfer/held-ranges.js');
  const { RANGES } = await import('../threads/open-engine.js');
  try {
    const engine = new LmdbEngine({ path: join(dataDir, RANGES), durability: 'flush', isReadOnly: true });
    try {
      const ranges = [...TENANT_SERVICES].flatMap(service => heldRanges(engine, service));
      return ranges.every(({ version }) => version < STOP_VERSION);
    } finally {
      await engine.close();
    }
  } catch {
    return false; // The next opening of the store reports its damage.
  }
}
