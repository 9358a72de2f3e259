import { expect, it } from 'vitest';
import { WriteBarrier } from '../../../src/kv/propose/write-barrier.js';

it.each([2 ** 31 - 2, 2 ** 32 - 2])('a write barrier recognises its answers after %d rounds', lastNumber => {
  const rings = { polls: 0, more: false, pollsMax: 1 };
  let sent = 0;
  const wire = { peers: () => [5], ask: (_: number, round: number) => (sent = round >>> 0), answer() {} };
  const store = { whenDone: (run: () => void) => run(), marks: () => new Map(), lacks: () => false };
  const barrier = new WriteBarrier(rings, wire, store, () => 0);
  Object.assign(barrier, { lastNumber });
  let passed = 0;
  for (let round = 1; round <= 3; round++) {
    barrier.after(() => passed++);
    rings.polls++;
    barrier.polled();
    barrier.answered(5, sent, new Map());
    expect(passed).toBe(round);
    expect(sent, 'the higher numbers belong to the store proxy').toBeLessThan(2 ** 31);
  }
});
