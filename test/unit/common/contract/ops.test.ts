import { expect, it } from 'vitest';
import { OP } from '../../../../src/common/contract/contract.js';

it('no two kinds of frames have the same number', () => {
  expect(Object.values(OP)).toEqual([...new Set(Object.values(OP))]);
});
