import { expect, it } from 'vitest';
import { Ledger } from '../../perf/large/ledger.js';

it('the ledger finds each kind of fault, and asks nothing of unacknowledged messages', () => {
  const ledger = new Ledger(2, 10);
  for (let left = 2000; left > 0; left--) ledger.nextNumber();
  for (const number of [0, 1, 2, 3, 5, 1999]) ledger.acknowledge(number);
  const earlier = ledger.copy();
  for (const number of [2, 0, 0, 4, 1999]) ledger.receive(number % 2, ledger.payloadOf(number));
  ledger.receive(0, ledger.payloadOf(1));
  ledger.receive(1, ledger.payloadOf(3).fill(9, 8));
  expect(ledger.verdict).toEqual({ acknowledged: 6, lost: 3, repeated: 1, disordered: 1, damaged: 2 });
  expect([ledger.isComplete(0), ledger.isComplete(1), earlier.verdict.lost]).toEqual([true, false, 6]);
});
