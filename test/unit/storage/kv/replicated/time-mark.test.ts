import { beforeEach, expect, it } from 'vitest';
import { MemoryEngine } from '../../../../../src/storage/kv/engine/memory-engine.js';
import { TimeMark } from '../../../../../src/storage/kv/replicated/time-mark.js';

let engine: MemoryEngine;
let mark: TimeMark;
let nowMs: number;
const reopen = () => new TimeMark(engine, () => nowMs);
beforeEach(() => {
  [engine, nowMs] = [new MemoryEngine(), 100_000];
  mark = reopen();
});

function commit(hasEntries: boolean): void {
  engine.write(
    writer => mark.write(writer, hasEntries),
    () => undefined,
  );
}

it('is never before an entry, and only a moment after the last one', () => {
  for (const stepMs of [0, 100, 150, 1, 60_000]) {
    nowMs += stepMs;
    commit(true);
    expect(reopen().untilMs - nowMs).toSatisfy(aheadMs => aheadMs >= 0 && aheadMs <= 250);
  }
});

it('is not raised by a transaction without entries', () => {
  commit(false);
  expect(reopen().untilMs).toBe(0);
});

it('is lowered without an entry when the node has adopted an earlier time', () => {
  commit(true);
  mark.tick();
  expect(mark.isDue).toBe(false);
  nowMs = 5000;
  mark.tick();
  expect(mark.isDue).toBe(true);
  commit(false);
  expect(reopen().untilMs).toBe(5250);
});
