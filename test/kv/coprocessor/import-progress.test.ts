import { expect, it } from 'vitest';
import { ByteReader, ByteWriter } from '../../../src/base/bytes.js';
import { ImportProgress, writeStep } from '../../../src/kv/coprocessor/import-progress.js';
import { MemoryEngine } from '../../../src/kv/engine/memory-engine.js';
import { SERVICE } from '../../../src/kv/keys.js';

const RANGE = 7;

it('does each step of each store once, in order, whatever is said again or lost', () => {
  const engine = new MemoryEngine();
  let adopted = new ImportProgress(SERVICE.RETAINED, RANGE);
  const done: string[] = [];
  /** In one transaction. */
  const say = (...steps: (readonly [store: number, step: number])[]) =>
    engine.write(
      writer => {
        for (const [store, step] of steps)
          if (adopted.begins(new ByteReader(writeStep(new ByteWriter(16), store, step).view()), writer))
            done.push(`${store}:${step}`);
        adopted.finish(writer);
      },
      () => undefined,
    );
  say([1, 1], [1, 2], [2, 1], [1, 2]);
  // The third is lost.
  say([1, 4], [1, 5]);
  adopted = new ImportProgress(SERVICE.RETAINED, RANGE);
  say([1, 1], [1, 2], [1, 3], [2, 1], [1, 4]);
  expect(done).toEqual(['1:1', '1:2', '2:1', '1:3', '1:4']);
  expect([1, 2, 3].map(store => adopted.stepsOf(store, engine))).toEqual([4, 1, 0]);
});
