import type { MemoryAccount } from '../thread/memory-ledger.js';
import { CopyMemory, ENTRY_BYTES } from './copy-memory.js';
import type { Publication } from './publication.js';

/** Counts the live messages that sessions hold behind retained or stored ones. A copy that several hold is counted once. */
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

  /** Returns a copy that must be released, or null if the account has no room for the tenant. */
  hold(publication: Publication, tenant: string): Publication | null {
    this.account.bytesMax = this.bytesMax();
    if (this.account.bytesMax > 0 && !this.account.admits(tenant, ENTRY_BYTES, publication.costBytes))
      return null;
    const copy = publication.compactCopy();
    const holders = this.holders.get(copy) ?? 0;
    this.holders.set(copy, holders + 1);
    this.account.charge(tenant, ENTRY_BYTES);
    if (holders === 0) this.copies.add(copy, tenant);
    return copy;
  }

  release(copy: Publication, tenant: string): void {
    const holders = this.holders.get(copy)! - 1;
    this.account.charge(tenant, -ENTRY_BYTES);
    if (holders > 0) return void this.holders.set(copy, holders);
    this.holders.delete(copy);
    this.copies.remove(copy, tenant);
  }
}
