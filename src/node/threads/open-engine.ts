import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { ShoalError } from '../../base/errors.js';
import type { Config } from '../../config/config.js';
import type { SnapshotEngine } from '../../kv/engine/engine.js';
import { MemoryEngine } from '../../kv/engine/memory-engine.js';
import { randomU32 } from './store-control.js';

/** Of the data directory. */
export const RANGES = 'ranges';

/** An empty file beside them from the first start on, by which it is noticed that they are gone. */
const MADE = 'ranges-made';

/** What a store thread keeps its ranges in. Nodes that keep nothing do not load LMDB. Throws as LmdbEngine does. */
export async function openEngine({
  storage: { kind, durability },
  node: { dataDir },
}: Config): Promise<SnapshotEngine> {
  if (kind === 'memory') return new MemoryEngine();
  const { LmdbEngine } = await import('../../kv/io/lmdb-engine.js');
  const { prepareRanges } = await import('../migrate/v2-store.js');
  const path = join(dataDir, RANGES);
  const made = join(dataDir, MADE);
  const isMade = existsSync(made);
  if (isMade && !existsSync(join(path, 'data.mdb')))
    throw new ShoalError('SHOAL_STORAGE_CORRUPT', `${path} is missing, with all that was stored`);
  prepareRanges(dataDir, RANGES, { u32: randomU32 });
  const engine = new LmdbEngine({ path, durability });
  if (!isMade) writeFileSync(made, '');
  return engine;
}
