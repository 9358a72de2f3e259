/** The cluster of power-cuts-healing.test.ts: three stores on real databases, in one process. */
import { join } from 'node:path';
import { LmdbEngine } from '../../../../src/storage/kv/io/lmdb-engine.js';
import { Cluster } from '../../unit/storage/kv/replicated/cluster.js';

export const RANGE = 5;
/** One store misses the writes between these two numbers. */
export const LEAVES_AT = 20;
export const RETURNS_AT = 320;

export const keyOf = (number: number): string => `${number}`.padStart(4, '0');
/** Such values lie in the segments of the redo log, until a kept Raft log makes them move to the data file. */
export const contentOf = (number: number): string => keyOf(number).repeat(1100);

/** With a small range, the log is not kept, and the store needs a copy. */
export function openCluster(folder: string, isRangeLarge: boolean): Cluster {
  const cluster = new Cluster({
    engines: at => new LmdbEngine({ path: join(folder, `${at}`), durability: 'flush' }),
    store: {
      limits: { logBytesMax: 20_000, headersMax: 16 },
      snapshots: { chunkBytesMax: 30_000, windowChunksMax: 4 },
    },
  });
  for (const { store } of cluster.hosts)
    store.sizesOf = () => ({ bytes: isRangeLarge ? 1e7 : 0, ownBytes: 0 });
  return cluster;
}
