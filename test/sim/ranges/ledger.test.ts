import { describe, expect, it } from 'vitest';
import { MemoryEngine } from '../../../src/storage/kv/engine/memory-engine.js';
import { wholeService } from '../../../src/storage/kv/kv.js';
import { LEDGER, LedgerRange, LedgerTruth } from '../../support/sim/ranges/ledger.js';

const QUEUE = 7;

describe('the checker of the ledger', () => {
  it('forgets the lines of a sole voter whose transaction has failed, unless their writer has heard of them', () => {
    const truth = new LedgerTruth();
    truth.does(QUEUE, 1, 10, 's1');
    truth.confirm(QUEUE, 1);
    truth.does(QUEUE, 2, 20, 's1');
    new LedgerRange(truth, 's1', () => true).reset(wholeService(LEDGER), new MemoryEngine());
    expect(truth.linesOf(QUEUE)).toEqual([10]);
  });
});
