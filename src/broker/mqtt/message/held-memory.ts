import type { MemoryAccount } from '../thread/memory-ledger.js';
import { CopyMemory, ENTRY_BYTES } from './copy-memory.js';
import type { Publication } from './publication.js';

/** Counts the messages in the lines of sessions that are no part of an overflow. A copy that several hold is counted once. */
export class HeldMemory {
  private readonly account: MemoryAccount;
  private readonly bytesMax: () => number;
  private readonly copies: CopyMemory;
  private readonly holders = new Map<Publication, number>();

  /** While `bytesMax` returns 0, only the limits of each session apply. */
  constructor(account: MemoryAccount, bytesMax: () => number) {
    account.bytesMax = bytesMax();
    this.bytesMax = bytesMax;
    this.account = account;
    this.copies = new CopyMemory(account);
  }

  /** Returns whether the account has room for a further message of a tenant. */
  admits(costBytes: number, tenant: string): boolean {
    this.account.bytesMax = this.bytesMax();
    return this.account.bytesMax === 0 || this.account.admits(tenant, ENTRY_BYTES, costBytes);
  }

  add(copy: Publication, tenant: string): void {
    const holders = this.holders.get(copy) ?? 0;
    this.holders.set(copy, holders + 1);
    this.account.charge(tenant, ENTRY_BYTES);
    if (holders === 0) this.copies.add(copy, tenant);
  }

  remove(copy: Publication, tenant: string): void {
    const holders = this.holders.get(copy)! - 1;
    this.account.charge(tenant, -ENTRY_BYTES);
    if (holders > 0) return void this.holders.set(copy, holders);
    this.holders.delete(copy);
    this.copies.remove(copy, tenant);
  }
}
