// A thread that ends without closing its engine; lmdb-engine.test.ts says where the database is and how it ends.
import { parentPort, workerData } from 'node:worker_threads';
import { LmdbEngine } from '../../../../../dist/src/storage/kv/io/lmdb-engine.js';

const { path, ending } = workerData;
const engine = new LmdbEngine({ path, durability: 'flush' });
const nothing = () => undefined;
engine.write(writer => writer.put(Buffer.from('key'), Buffer.from('written')), nothing);
engine.writeUnflushed(writer => writer.put(Buffer.from('key'), Buffer.from('unflushed')));

if (ending === 'throws') {
  setImmediate(() => {
    throw new Error('a bug');
  });
} else if (ending === 'exits within a write') {
  engine.write(writer => {
    writer.put(Buffer.from('key'), Buffer.alloc(1_000_000));
    process.exit();
  }, nothing);
} else if (ending === 'is terminated') {
  parentPort.on('message', nothing).postMessage('waiting');
} else if (ending === 'runs out of memory') {
  for (const kept = []; ;) kept.push(new Array(1000).fill(0));
}
