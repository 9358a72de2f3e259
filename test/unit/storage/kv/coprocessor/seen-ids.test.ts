import * as fc from 'fast-check';
import { expect, it, vi } from 'vitest';
import { SeenIds } from '../../../../../src/storage/kv/coprocessor/seen-ids.js';
import { MemoryEngine } from '../../../../../src/storage/kv/engine/memory-engine.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { cases } from '../../../../support/seed.js';

const NOTE = new Uint8Array(0);

it('a replica that has just started forgets the same ids as one that has run all the time', async () => {
  const times = fc.array(
    fc.integer({ min: 0, max: 30 }).map(minutes => minutes * 60_000),
    { maxLength: 40 },
  );
  const knownAfter = (all: number[], restarts: boolean) => {
    const [engine, seenIds] = [new MemoryEngine(), new SeenIds(SERVICE.SESSIONS, 1)];
    for (const [at, nowMs] of all.entries()) {
      if (restarts) seenIds.reset();
      engine.writeUnflushed(writer => seenIds.put(at + 1, nowMs, NOTE, writer));
    }
    return all.map((_, at) => seenIds.get(at + 1, engine) !== undefined);
  };
  await fc.assert(
    fc.property(times, all => void expect(knownAfter(all, false)).toEqual(knownAfter(all, true))),
    { numRuns: cases(200) },
  );
  expect(knownAfter([0, 0, 0, 600_001], false)).toEqual([false, false, true, true]);
});

it('a burst of ids searches for old ones only once', () => {
  const seenIds = new SeenIds(SERVICE.SESSIONS, 1);
  new MemoryEngine().writeUnflushed(writer => {
    const scan = vi.spyOn(writer, 'scan');
    for (let id = 1; id <= 100; id++) seenIds.put(id, 1e12 + id, NOTE, writer);
    expect(scan).toHaveBeenCalledTimes(1);
  });
});
