import { describe, expect, it } from 'vitest';
import { MemoryAccount, MemoryLedger } from '../../../../../src/broker/mqtt/thread/memory-ledger.js';
import { PRESSURE } from '../../../../../src/common/base/memory-pressure.js';
import { CounterBlock, MEMORY_ACCOUNT_BYTES } from '../../../../../src/common/base/metrics.js';

const MIB = 2 ** 20;

function fill(account: MemoryAccount, charges: Record<string, number>): MemoryAccount {
  account.free = (tenant, bytesMax) => account.charge(tenant, bytesMax - account.chargeOf(tenant));
  for (const [tenant, bytes] of Object.entries(charges)) account.charge(tenant, bytes);
  return account;
}

describe('an account that can free memory', () => {
  it.each([
    ['nobody while it has room', { a: 1_500, b: 100 }, [1_500, 100]],
    ['only the tenant that holds most', { a: 1_200, b: 500 }, [1_000, 500]],
    ['the largest tenants to one level', { a: 900, b: 100, c: 800 }, [700, 100, 700]],
    ['equal tenants equally', { a: 600, b: 600, c: 600 }, [500, 500, 500]],
  ])('cuts %s', (_, charges, expected) => {
    const account = fill(new MemoryAccount(1_600), charges);
    account.trim();
    expect(Object.keys(charges).map(tenant => account.chargeOf(tenant))).toEqual(expected);
    expect(account.bytes).toBe(expected.reduce((sum, bytes) => sum + bytes));
  });

  it('takes nothing from a small tenant because a large one cannot yield', () => {
    const account = fill(new MemoryAccount(1_600), { a: 2_000, b: 100 });
    const asked: string[] = [];
    account.free = tenant => asked.push(tenant);
    account.trim();
    expect(asked).toEqual(['a']);
  });
});

describe('an account that cannot free memory', () => {
  function take(account: MemoryAccount, tenant: string): number {
    let heldBytes = 0;
    for (; account.admits(tenant, heldBytes, 1); heldBytes++) account.charge(tenant, 1);
    return heldBytes;
  }

  it('gives each tenant a third of what the earlier ones have left', () => {
    const account = new MemoryAccount(2_700);
    expect(['a', 'b', 'c'].map(tenant => take(account, tenant))).toEqual([900, 600, 400]);
    account.charge('a', -900);
    expect(account.bytesMaxFor('c', 400)).toBe(700);
  });

  it("leaves room for a tenant's further holders, and gives them all at most half", () => {
    const account = new MemoryAccount(2_700);
    expect([1, 2, 3, 4, 5].map(() => take(account, 'a'))).toEqual([900, 300, 100, 33, 11]);
    expect(take(account, 'b')).toBe(452);
  });
});

describe('the ledger', () => {
  const limitsOf = ({ accounts }: MemoryLedger) => Object.values(accounts).map(({ bytesMax }) => bytesMax);

  it('gives all accounts together less than half of the memory', () => {
    const limits = limitsOf(new MemoryLedger(new CounterBlock(), 256 * MIB));
    expect(limits.reduce((sum, bytes) => sum + bytes)).toBeLessThan(128 * MIB);
  });

  it('stays within the heap of a thread on a large machine', () => {
    const limits = limitsOf(new MemoryLedger(new CounterBlock(), 2 ** 40));
    expect(limits.reduce((sum, bytes) => sum + bytes)).toBeLessThan(1024 * MIB);
  });

  it('shrinks an account while memory is short, and shows what it has lacked for five seconds', () => {
    const counters = new CounterBlock();
    const ledger = new MemoryLedger(counters, 256 * MIB);
    const shown = () =>
      Array.from(counters.values.subarray(MEMORY_ACCOUNT_BYTES, MEMORY_ACCOUNT_BYTES + 3), one => one / MIB);
    fill(ledger.accounts.conflation, { a: 10 * MIB });
    ledger.tick(PRESSURE.SLOW_PUBLISHERS);
    expect(shown()).toEqual([10, 16, 0]);
    ledger.tick(PRESSURE.NO_BUFFERING);
    expect(shown()).toEqual([3.75, 4, 6.25]);
    for (let tick = 0; tick < 49; tick++) ledger.tick(PRESSURE.NONE);
    expect(shown()).toEqual([3.75, 16, 6.25]);
    ledger.tick(PRESSURE.NONE);
    expect(shown()).toEqual([3.75, 16, 0]);
  });
});
