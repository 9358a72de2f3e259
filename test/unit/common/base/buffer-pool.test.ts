import { expect, it } from 'vitest';
import { BUFFERS, BufferPool } from '../../../../src/common/base/buffer-pool.js';

const MIB = 2 ** 20;

it.for([0, 1, 256, 257, MIB, 2 * MIB])('lends a buffer of %i bytes to one owner at a time', length => {
  const pool = new BufferPool();
  const buffer = pool.take(length);
  expect(buffer.length).toBeGreaterThanOrEqual(length);
  pool.give(buffer);
  expect([pool.take(length) === buffer, pool.take(length) === buffer]).toEqual([true, false]);
});

it('keeps a bounded number of bytes, and no very large buffer', () => {
  const pool = new BufferPool();
  pool.give(pool.take(2 * MIB + 1));
  expect(pool.spareBytes).toBe(0);
  for (const buffer of Array.from({ length: 30 }, () => pool.take(MIB))) pool.give(buffer);
  expect(pool.spareBytes).toBe(24 * MIB);
});

it('frees only the buffers that were not needed between two trims', () => {
  const pool = new BufferPool();
  for (const buffer of Array.from({ length: 3 }, () => pool.take(1024))) pool.give(buffer);
  pool.trim();
  pool.give(pool.take(1024));
  pool.trim();
  expect(pool.spareBytes).toBe(1024);
  pool.trim();
  expect(pool.spareBytes).toBe(0);
});

it('overwrites a released buffer in all tests, and refuses a second release', () => {
  BUFFERS.clear();
  const buffer = BUFFERS.take(256).fill('secret');
  BUFFERS.give(buffer);
  expect(buffer.includes('secret')).toBe(false);
  expect(() => BUFFERS.give(buffer)).toThrow('released once');
});
