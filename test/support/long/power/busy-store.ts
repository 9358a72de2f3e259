/**
 * A process that continues the writes of busy-writes.ts in a database, and then closes it. For each write that is on disk it
 * sends a PUBACK to its standard output, which is a socket, so that recorder.c notes the moment.
 */
import { writeSync } from 'node:fs';
import type { KvWriter } from '../../../../src/storage/kv/engine/engine.js';
import { LmdbEngine, type LmdbOptions } from '../../../../src/storage/kv/io/lmdb-engine.js';
import { COUNT_KEY, changesOf } from './busy-writes.js';

const [path, durability, acknowledgedBefore, writes] = process.argv.slice(2);
const engine = new LmdbEngine({ path, durability } as LmdbOptions);
const done = Number(Buffer.from(engine.get(COUNT_KEY) ?? []).toString());
let acknowledged = Number(acknowledgedBefore);

for (let number = done + 1; number <= done + Number(writes); number++) {
  const work = (writer: KvWriter) => {
    for (const [key, value, linked] of changesOf(number))
      if (value === undefined) writer.remove(key);
      else if (linked === undefined || !writer.link!(key, linked)) writer.put(key, value);
  };
  if (number % 5 > 2) engine.writeUnflushed(work);
  else
    engine.write(work, () => {
      for (; acknowledged < number; acknowledged++) writeSync(1, Buffer.of(0x40, 2, 0, 1));
    });
  if (number % 13 === 0) engine.second();
}
await engine.close();
