import { expect, it } from 'vitest';
import { NO_RINGS, WriteBarrier } from '../../../../../src/storage/kv/propose/write-barrier.js';

it.each([2 ** 31 - 2, 2 ** 32 - 2])('a write barrier recognises its answers after %d rounds', lastNumber => {
  let sent = 0;
  const wire = {
    peers: () => [5],
    request: (_: number, round: number) => (sent = round >>> 0),
    respond() {},
  };
  const store = { whenDone: (run: () => void) => run(), marks: () => new Map(), lacks: () => false };
  const barrier = new WriteBarrier(NO_RINGS, wire, store, () => 0);
  Object.assign(barrier, { lastNumber });
  let passed = 0;
  for (let round = 1; round <= 3; round++) {
    barrier.after(() => passed++);
    barrier.polled();
    barrier.onResponse(5, sent, new Map());
    expect(passed).toBe(round);
    expect(sent, 'the higher numbers belong to the store proxy').toBeLessThan(2 ** 31);
  }
});

it.each<[string, number, (barrier: WriteBarrier) => void, string]>([
  ['answers', 999, barrier => barrier.onResponse(5, 1, new Map()), 'complete'],
  ['is silent', 1000, barrier => barrier.tick(), 'timed-out'],
  ['answers after its own time-out', 1000, barrier => barrier.onResponse(5, 1, new Map()), 'timed-out'],
  ['is lost', 0, barrier => barrier.lost(5), 'timed-out'],
])('a write barrier reports its outcome if a peer %s', (_, afterMs, act, expected) => {
  let nowMs = 0;
  const wire = { peers: () => [5], request() {}, respond() {} };
  const store = { whenDone: (run: () => void) => run(), marks: () => new Map(), lacks: () => false };
  const barrier = new WriteBarrier(NO_RINGS, wire, store, () => nowMs);
  const outcomes: string[] = [];
  barrier.after(outcome => outcomes.push(outcome));
  barrier.polled();
  nowMs = afterMs;
  act(barrier);
  expect(outcomes).toEqual([expected]);
  expect(barrier.timeouts).toBe(expected === 'complete' ? 0 : 1);
});
