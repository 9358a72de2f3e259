import { join } from 'node:path';
import { isClustered } from '../../../broker/config/cluster.js';
import type { Config } from '../../../broker/config/config.js';
import { ShoalError } from '../../../common/base/errors.js';
import { writeDurablySync } from '../../../common/base/io/durable-file.js';
import type { OnProgress } from '../../../common/base/progress.js';
import type { SnapshotEngine } from '../../../storage/kv/engine/engine.js';
import { MemoryEngine } from '../../../storage/kv/engine/memory-engine.js';
import { discardCheckStamp, STAMPED_BYTES_MIN } from '../../../storage/kv/io/check-stamp.js';
import { isPresent } from '../../../storage/kv/io/optional-files.js';
import { pageBytesFor } from '../../../storage/kv/io/page-size.js';
import { randomU32 } from './store-control.js';

/** The sub-folder of the data directory that holds the ranges. */
export const RANGES = 'ranges';

/** An empty file that is created beside the ranges at the first start, so that their loss is detected. */
export const CREATED_MARKER = 'ranges-made';

/** Opens the engine of a store thread. LMDB is loaded only for disk storage. Throws the errors of LmdbEngine. */
export async function openEngine(
  config: Config,
  memoryBytes?: number,
  onChecked?: OnProgress,
): Promise<SnapshotEngine> {
  const { kind, durability, pages } = config.storage;
  const { dataDir } = config.node;
  if (kind === 'memory') return new MemoryEngine();
  const { LmdbEngine } = await import('../../../storage/kv/io/lmdb-engine.js');
  const { prepareRanges } = await import('../migrate/v2-store.js');
  const path = join(dataDir, RANGES);
  const marker = join(dataDir, CREATED_MARKER);
  const wasCreated = isPresent(marker);
  if (wasCreated && !isPresent(join(path, 'data.mdb')))
    throw new ShoalError('SHOAL_STORAGE_CORRUPT', `${path} is missing, with all that was stored`);
  prepareRanges(dataDir, RANGES, { u32: randomU32 });
  const engine = new LmdbEngine({
    path,
    durability,
    mustExist: wasCreated,
    onChecked,
    memoryBytes,
    pageBytes: pageBytesFor(pages, dataDir, isClustered(config)),
    stampedBytesMin: STAMPED_BYTES_MIN,
  });
  if (!wasCreated) writeDurablySync(marker, '');
  return engine;
}

/** Makes the next `openEngine` check the whole data file, whose damage may have caused a store's failure. */
export function requireCheck({ storage, node }: Config): void {
  if (storage.kind === 'disk') discardCheckStamp(join(node.dataDir, RANGES));
}
