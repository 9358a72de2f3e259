import { expect, it } from 'vitest';
import { faultsOf } from '../../../support/unit/integrations/archive/ledger.js';

const LEDGER = [
  { text: 'a', fromMs: 10, toMs: 11 },
  { text: 'b', fromMs: 20, toMs: 21 },
];
const AROUND_B = [{ fromMs: 20, toMs: 21 }];

it('accepts a complete answer, and one that lacks a message in a gap', () => {
  expect(faultsOf(LEDGER, { texts: ['b', 'a'], gaps: [] })).toEqual([]);
  expect(faultsOf(LEDGER, { texts: ['a'], gaps: AROUND_B }, { fromMs: 0, toMs: 20 })).toEqual([]);
});

it.each([
  ['a is a duplicate', ['a', 'b', 'a'], []],
  ['c was not published', ['a', 'b', 'c'], []],
  ['b is missing outside the gaps', ['a'], [{ fromMs: 0, toMs: 20 }]],
  ['b is missing outside the gaps', ['a'], [{ fromMs: 21, toMs: 30 }]],
  ['b is lost', ['a'], AROUND_B],
])('finds that %s', (fault, texts, gaps) => {
  expect(faultsOf(LEDGER, { texts, gaps }, { fromMs: 0, toMs: 30 })).toEqual([fault]);
});
