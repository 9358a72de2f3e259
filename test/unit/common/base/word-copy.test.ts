import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { compacted, copyAll, duplicate, viewOf, WordCopy } from '../../../../src/common/base/word-copy.js';
import { heldBytes } from '../../../support/unit/common/base/held-bytes.js';

it('copies an extent of any length from any place to any other, and nothing beside it', async () => {
  const copier = new WordCopy();
  const source = Buffer.from(Array.from({ length: 2_000 }, (_, at) => (at * 7) & 0xff));
  const other = Buffer.from(source).reverse();
  await fc.assert(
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

it('keeps the bits of words that are unusual as doubles', () => {
  // These are a signalling NaN, a quiet one with a payload, V8's mark for a hole, -0, a subnormal and the integer 1.
  const patterns = [
    '7ff0000000000001',
    'fff8000000001234',
    'fff7fffffff7ffff',
    '8000000000000000',
    '1',
    '3ff0000000000000',
  ];
  const source = Buffer.alloc(8 * patterns.length + 1);
  for (const [at, bits] of patterns.entries()) source.writeBigUInt64LE(BigInt(`0x${bits}`), 8 * at);
  const [copier, target] = [new WordCopy(), Buffer.alloc(source.length)];
  const words = viewOf(target);
  // The rounds take the code through all of V8's compilers.
  for (let round = 0; round < 50_000; round++) {
    copier.copy(source, 0, source.length - 1, target, words, 0);
    if (!target.equals(source)) expect.fail(`round ${round} has copied ${target.toString('hex')}`);
  }
});

it('copies short and long extents into and out of shared memory, at any alignment', async () => {
  const source = Buffer.from(Array.from({ length: 5_000 }, (_, at) => at % 251));
  const lengths = fc.oneof(fc.nat(4_900), fc.constantFrom(0, 2_047, 2_048));
  await fc.assert(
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

it('compacts small views of a read, and of the pool of Node.js, into little more than their bytes', () => {
  const waiting = Array.from({ length: 1000 }, (_, at) => {
    Buffer.allocUnsafe(10_000);
    const source = at % 2 === 0 ? Buffer.allocUnsafeSlow(64 * 1024) : Buffer.allocUnsafe(100);
    return compacted(source.subarray(0, 100).fill(at));
  });
  expect(heldBytes(waiting)).toBeLessThan(120_000);
  for (const [at, bytes] of waiting.entries()) expect(bytes).toEqual(Buffer.alloc(100, at));
});
