/** The numbered rounds of a busy cluster. Each queues some messages for one reader, and retains a batch. */
import { join } from 'node:path';
import { LmdbEngine } from '../../../../src/storage/kv/io/lmdb-engine.js';
import { RANGE_VERSION } from '../../../../src/storage/kv/replicated/records.js';
import { StoreCluster } from '../../unit/storage/kv/store-cluster.js';

export const NODES = ['a', 'b', 'c'];
export const ROUND_MESSAGES = 3;
/** The reader acknowledges a message when it has got so many later ones, unless it never does. */
export const LAG = 7;
export const isNeverAcknowledged = (seq: number) => seq % 100 === 30;

const SIZES = [16_000, 200, 60_000, 3000, 16_000, 5000, 30_000];
export const payloadOf = (seq: number) => ''.padEnd(SIZES[seq % SIZES.length]!, `${seq} `);
export const retainedOf = (round: number) =>
  [0, 1, 2].map(at => [`state/${round}/${at}`, ''.padEnd(2000, `${round}.${at} `)] as const);

/** Opens the stores in the folders of `root`, once they have leaders. */
export function openCluster(root: string, run: number): { cluster: StoreCluster; close(): Promise<unknown> } {
  const engines = NODES.map(name => new LmdbEngine({ path: join(root, name), durability: 'flush' }));
  const cluster = new StoreCluster(NODES.length, RANGE_VERSION, 0, { engines, run });
  return { cluster, close: () => Promise.all(engines.map(engine => engine.close())) };
}
