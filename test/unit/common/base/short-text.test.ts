import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { readUtf8, writeUtf8 } from '../../../../src/common/base/short-text.js';
import { cases } from '../../../support/seed.js';

it('writes and reads any text as Node.js does', async () => {
  const texts = fc.oneof(
    fc.string({ maxLength: 80, size: 'max' }),
    fc.string({ unit: 'binary' }),
    fc.constant('\u0141a'),
  );
  const agrees = fc.property(texts, text => {
    const bytes = Buffer.alloc(2 + 3 * text.length);
    const end = writeUtf8(text, bytes, 2);
    expect(bytes.subarray(2, end)).toEqual(Buffer.from(text));
    expect([readUtf8(new Uint8Array(bytes), 2, end), readUtf8(bytes, 2, end)]).toEqual([text, text]);
  });
  await fc.assert(agrees, { numRuns: cases(400) });
});

it('tells names apart that have the same hash', () => {
  for (const name of ['Aa', 'BB', 'Aa']) expect(readUtf8(Buffer.from(name), 0)).toBe(name);
});
