import { expect, it } from 'vitest';
import { PRESSURE } from '../../../../../src/common/base/memory-pressure.js';
import { MemoryShortage } from '../../../../../src/program/node/process/memory-shortage.js';

const verdictAt = (usedBytes: number, pressure: number) => ({
  limitBytes: 6400,
  usedBytes,
  pressure,
  freeBytes: 0,
  isFull: false,
  isExhausted: false,
});

it.each([
  ['below the level at which it soon refuses clients', 5300, PRESSURE.NONE, undefined],
  ['above that level', 5400, PRESSURE.NONE, 408],
  ['that only slows down its publishers', 4500, PRESSURE.SLOW_PUBLISHERS, undefined],
])('a node %s', (_, usedBytes, pressure, amount) => {
  const shortage = new MemoryShortage({ verdict: verdictAt(usedBytes, pressure) });
  const last = Array.from({ length: 5 }, () => shortage.second()).at(-1);
  expect(last && Math.round(last.amount)).toBe(amount);
});

it('a container is short by all that is charged to it, because it refuses clients by that', () => {
  const container = { limitBytes: 6400, usedBytes: 5500, socketBytes: 0 };
  const isShortAt = (usedBytes: number) => {
    const shortage = new MemoryShortage({ verdict: verdictAt(usedBytes, PRESSURE.NONE), container });
    return Array.from({ length: 5 }, () => shortage.second()).at(-1) !== undefined;
  };
  expect([isShortAt(4800), isShortAt(3000)]).toEqual([true, false]);
});

it('a node that refuses clients is short at once', () => {
  const shortage = new MemoryShortage({ verdict: verdictAt(4800, PRESSURE.NO_CONNECTIONS) });
  expect(shortage.second()).toMatchObject({ kind: 'memory', amount: 320 });
});

it('a use that rises fast is no shortage before it has reached the level', () => {
  const watch = { verdict: verdictAt(4500, PRESSURE.NONE) };
  const shortage = new MemoryShortage(watch);
  for (; watch.verdict.usedBytes <= 5300; watch.verdict.usedBytes += 100)
    expect(shortage.second()).toBeUndefined();
});

it('peaks that pass are no shortage', () => {
  const watch = { verdict: verdictAt(0, PRESSURE.NONE) };
  const shortage = new MemoryShortage(watch);
  for (let second = 0; second < 12; second++) {
    watch.verdict = verdictAt(second % 4 === 0 ? 1000 : 6000, PRESSURE.NONE);
    expect(shortage.second()).toBeUndefined();
  }
});

it('memory that an eviction has left for reuse is short again only when it grows, or clients are refused', () => {
  const watch = { verdict: verdictAt(5400, PRESSURE.NONE) };
  const shortage = new MemoryShortage(watch);
  while (shortage.second() === undefined);
  shortage.relieved();
  const isShortAt = (usedBytes: number, pressure: number) => {
    watch.verdict = verdictAt(usedBytes, pressure);
    return shortage.second() !== undefined;
  };
  expect(isShortAt(5450, PRESSURE.NONE)).toBe(false);
  expect(isShortAt(5600, PRESSURE.NONE)).toBe(true);
  expect(isShortAt(5400, PRESSURE.NO_CONNECTIONS)).toBe(true);
});
