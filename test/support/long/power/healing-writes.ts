/**
 * A process in which a store leaves, returns and catches up during numbered writes. For each committed write it sends a
 * PUBACK to its standard output, which is a socket, so that recorder.c notes the moment.
 */
import { writeSync } from 'node:fs';
import { RANGE_VERSION } from '../../../../src/storage/kv/replicated/records.js';
import { delay } from '../../unit/storage/kv/replicated/delays.js';
import { contentOf, keyOf, LEAVES_AT, openCluster, RANGE, RETURNS_AT } from './healing-cluster.js';

const [folder, way] = process.argv.slice(2);
const cluster = openCluster(folder!, way === 'log');
cluster.found(RANGE);
const absent = cluster.hosts.findIndex(host => host !== cluster.leaderOf(RANGE));
const replica = cluster.hosts[absent]!.store.replica(RANGE)!;
delay(cluster, 50);

for (let number = 0; replica.appliedIndex < RETURNS_AT + 5; number++) {
  if (number === LEAVES_AT) cluster.cut(absent);
  if (number === RETURNS_AT) cluster.cuts.clear();
  cluster.put(RANGE, keyOf(number), contentOf(number));
  writeSync(1, Buffer.of(0x40, 2, 0, 1));
  if (number % 13 === 0) for (const { engine } of cluster.hosts) engine.second!(RANGE_VERSION);
}
process.exit(0);
