import fc from 'fast-check';
import { expect, it } from 'vitest';
import { copyAll, duplicate, viewOf, WordCopy } from '../../src/base/word-copy.js';

it('copies an extent of any length from any place to any other, and nothing beside it', () => {
  const copier = new WordCopy();
  const source = Buffer.from(Array.from({ length: 2_000 }, (_, at) => (at * 7) & 0xff));
  const other = Buffer.from(source).reverse();
  fc.assert(
    fc.property(fc.nat(1_000), fc.nat(1_000), fc.nat(900), fc.boolean(), (start, length, at, isOther) => {
      const target = Buffer.alloc(2_000, 1);
      const from = isOther ? other : source;
      copier.copy(from, start, start + length, target, viewOf(target), at);
      const wanted = Buffer.alloc(2_000, 1);
      from.copy(wanted, at, start, start + length);
      expect(target.equals(wanted)).toBe(true);
    }),
  );
});

it('copies short and long extents into and out of shared memory, at any alignment', () => {
  const source = Buffer.from(Array.from({ length: 5_000 }, (_, at) => at % 251));
  const lengths = fc.oneof(fc.nat(4_900), fc.constantFrom(0, 2_047, 2_048));
  fc.assert(
    fc.property(fc.nat(16), lengths, fc.nat(16), (start, length, at) => {
      const part = source.subarray(start, start + length);
      const shared = Buffer.from(new SharedArrayBuffer(5_000));
      copyAll(part, shared, at);
      const wanted = Buffer.alloc(5_000);
      part.copy(wanted, at);
      expect(shared.equals(wanted)).toBe(true);
      const copy = duplicate(shared.subarray(at, at + length));
      shared.fill(0);
      expect(copy.equals(part)).toBe(true);
    }),
  );
});
