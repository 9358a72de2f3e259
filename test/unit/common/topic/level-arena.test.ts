import { expect, it } from 'vitest';
import { LevelArena } from '../../../../src/common/topic/level-arena.js';
import type { LevelKey } from '../../../../src/common/topic/level-key.js';

const LENGTH = 8192;
const textOf = (n: number) => `${n}`.padEnd(LENGTH, '.');

it('gives emptied pages back, and uses their addresses again', () => {
  const arena = new LevelArena();
  const store = (n: number) =>
    arena.store({ bytes: Buffer.from(textOf(n)), start: 0, length: LENGTH } as LevelKey);
  const heldBytes = () =>
    (arena as unknown as { pages: Buffer[] }).pages.reduce((sum, page) => sum + page.length, 0);
  const units = Array.from({ length: 160 }, (_, n) => store(n));
  const fullBytes = heldBytes();
  for (const unit of units.slice(8, 140)) arena.release(unit, LENGTH);
  expect(heldBytes()).toBe(0.3 * fullBytes);
  for (let n = 8; n < 140; n++) units[n] = store(n);
  expect(heldBytes()).toBe(fullBytes);
  expect(units.filter((unit, n) => arena.text(unit, LENGTH) !== textOf(n))).toEqual([]);
});
