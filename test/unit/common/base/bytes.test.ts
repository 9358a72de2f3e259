import { describe, expect, it } from 'vitest';
import { ByteWriter } from '../../../../src/common/base/bytes.js';

describe('ByteWriter', () => {
  const large = Buffer.alloc(600_000, 7);

  it('gives a large buffer back when it is reset, and keeps a small one', () => {
    const writer = new ByteWriter(16).raw(large, 0, 5000);
    const small = writer.bytes;
    const view = writer.reset().raw(large).raw(large).view();
    expect(writer.reset().bytes === small).toBe(true);
    expect(view.equals(Buffer.concat([large, large]))).toBe(true);
    expect([...writer.u16(258).view()]).toEqual([2, 1]);
  });

  it('uses one buffer for a series of large frames', () => {
    const writer = new ByteWriter(16);
    const { bytes } = writer.u8(1).raw(large);
    expect(writer.reset().u8(2).raw(large).bytes === bytes).toBe(true);
    expect([...writer.view().subarray(0, 2)]).toEqual([2, 7]);
  });
});
