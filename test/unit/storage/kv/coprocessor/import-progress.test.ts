import { expect, it } from 'vitest';
import { ByteReader, ByteWriter } from '../../../../../src/common/base/bytes.js';
import { ImportProgress, writeStep } from '../../../../../src/storage/kv/coprocessor/import-progress.js';
import { MemoryEngine } from '../../../../../src/storage/kv/engine/memory-engine.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';

const RANGE = 7;

it('accepts each step of each source once and in order, despite repeats and losses', () => {
  const engine = new MemoryEngine();
  let progress = new ImportProgress(SERVICE.RETAINED, RANGE);
  const done: string[] = [];
  /** Applies the steps in one transaction. */
  const apply = (...steps: (readonly [store: number, step: number])[]) =>
    engine.write(
      writer => {
        for (const [store, step] of steps)
          if (progress.acceptStep(new ByteReader(writeStep(new ByteWriter(16), store, step).view()), writer))
            done.push(`${store}:${step}`);
        progress.finish(writer);
      },
      () => undefined,
    );
  apply([1, 1], [1, 2], [2, 1], [1, 2]);
  // The third is lost.
  apply([1, 4], [1, 5]);
  progress = new ImportProgress(SERVICE.RETAINED, RANGE);
  apply([1, 1], [1, 2], [1, 3], [2, 1], [1, 4]);
  expect(done).toEqual(['1:1', '1:2', '2:1', '1:3', '1:4']);
  expect([1, 2, 3].map(store => progress.stepsOf(store, engine))).toEqual([4, 1, 0]);
});
