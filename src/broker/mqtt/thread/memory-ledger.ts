/**
 * Bounds the memory that the tenants of an mqtt thread share. Each use has an *account* with a share of the thread's memory
 * and a charge for each tenant. The tenant that holds most yields first, in one of two ways:
 *
 * | the account holds | its owner | a tenant |
 * | --- | --- | --- |
 * | what may be given up | sets `free`, and charges without asking | may fill it. Above the limit, the largest charges are cut to one level |
 * | what must be kept | asks `admits` or `bytesMaxFor` first | leaves more free than it takes, so a smaller one always finds room |
 *
 * If a setting limits an account, its owner sets `bytesMax`, and may call `cutTo` in place of setting `free`.
 */

import { PRESSURE } from '../../../common/base/memory-pressure.js';
import {
  type CounterBlock,
  MEMORY_ACCOUNT_BYTES,
  MEMORY_ACCOUNTS,
  type MemoryAccountName,
} from '../../../common/base/metrics.js';

/** An account that cannot free memory has a larger share, because one holder gets at most a third of it. */
const SHARES: Readonly<Record<MemoryAccountName, number | 'setting'>> = {
  conflation: 1 / 16,
  missed: 1 / 32,
  qos0_inserts: 1 / 16,
  receipts: 1 / 16,
  sinks: 1 / 8,
  jobs: 1 / 8,
  queues: 'setting',
  bursts: 'setting',
  held: 'setting',
};
/** Much of an account is on the thread's JavaScript heap, which does not grow with the machine. */
const THREAD_BYTES_MAX = 2 * 2 ** 30;
/** The accounts shrink to this part while the node is short of memory. */
const PRESSED_SHARE = 1 / 4;
/** Memory is freed down to this part of the limit, so that the tenants are not ranked for every message. */
const FREED_TO_SHARE = 15 / 16;
/** The metric shows for this many ticks of 100 ms what an account has lacked. */
const LACK_TICKS = 50;

export class MemoryAccount {
  bytes = 0;
  bytesMax: number;
  /** The bytes that were freed or refused since the ledger last took this count. */
  lackedBytes = 0;
  /** Lowers a tenant's charge to `bytesMax`, as far as it can. It must count the messages that it drops. */
  free: ((tenant: string, bytesMax: number) => void) | null = null;
  private readonly charges = new Map<string, number>();

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax;
  }

  chargeOf(tenant: string): number {
    return this.charges.get(tenant) ?? 0;
  }

  /** Counts memory, or releases it with a negative number. It never calls `free`. */
  charge(tenant: string, bytes: number): void {
    const charge = this.chargeOf(tenant) + bytes;
    this.bytes += bytes;
    if (charge === 0) this.charges.delete(tenant);
    else this.charges.set(tenant, charge);
  }

  /**
   * Returns the most that one holder of a tenant may have, such as a sink, which has been charged `heldBytes`. It leaves as
   * much free as it holds, for the tenant's other holders, and as much again as the tenant holds, for other tenants.
   */
  bytesMaxFor(tenant: string, heldBytes: number): number {
    return heldBytes + (this.bytesMax - this.bytes - this.chargeOf(tenant) - heldBytes) / 3;
  }

  /** Returns whether such a holder may add a message of `bytes`. Its first one needs only an account that is not full. */
  fits(tenant: string, heldBytes: number, bytes: number): boolean {
    return heldBytes === 0
      ? this.bytes < this.bytesMax
      : heldBytes + bytes <= this.bytesMaxFor(tenant, heldBytes);
  }

  /** Like `fits`, but notes a refusal for the alarm. The caller must count the message that it drops. */
  admits(tenant: string, heldBytes: number, bytes: number): boolean {
    if (this.fits(tenant, heldBytes, bytes)) return true;
    this.lackedBytes += bytes;
    return false;
  }

  /** Frees memory if the account is above its limit. Each tick does so, and an owner that grows faster calls it itself. */
  trim(): void {
    const { bytes, free } = this;
    if (bytes <= this.bytesMax || free === null) return;
    this.cutTo(this.bytesMax * FREED_TO_SHARE, free);
    this.lackedBytes += Math.max(0, bytes - this.bytes);
  }

  /** Calls `free` for each tenant above the level at which the account would hold `targetBytes`. */
  cutTo(targetBytes: number, free: (tenant: string, bytesMax: number) => void): void {
    const level = this.levelFor(targetBytes);
    for (const [tenant, charge] of [...this.charges]) if (charge > level) free(tenant, level);
  }

  /** Returns the highest level to which the charges can be cut so that their sum is at most `targetBytes`. */
  levelFor(targetBytes: number): number {
    let leftBytes = targetBytes;
    let count = this.charges.size;
    for (const charge of Float64Array.from(this.charges.values()).sort()) {
      if (charge * count > leftBytes) return leftBytes / count;
      leftBytes -= charge;
      count--;
    }
    return Number.POSITIVE_INFINITY;
  }
}

export class MemoryLedger {
  readonly accounts: Readonly<Record<MemoryAccountName, MemoryAccount>>;
  private readonly memoryBytes: number;
  private readonly counters: CounterBlock;
  private readonly lackedAtTicks = MEMORY_ACCOUNTS.map(() => 0);
  private ticks = 0;

  /** `memoryBytes` is the node's memory, divided by its mqtt threads. */
  constructor(counters: CounterBlock, memoryBytes = THREAD_BYTES_MAX) {
    this.counters = counters;
    this.memoryBytes = Math.min(memoryBytes, THREAD_BYTES_MAX);
    this.accounts = Object.fromEntries(
      MEMORY_ACCOUNTS.map(name => [name, new MemoryAccount(shareOf(name, this.memoryBytes) ?? 0)]),
    ) as MemoryLedger['accounts'];
  }

  /** `pressure` is a level of `PRESSURE`. */
  tick(pressure: number): void {
    const { values } = this.counters;
    const memoryBytes = this.memoryBytes * (pressure >= PRESSURE.NO_BUFFERING ? PRESSED_SHARE : 1);
    this.ticks++;
    MEMORY_ACCOUNTS.forEach((name, index) => {
      const account = this.accounts[name];
      const at = MEMORY_ACCOUNT_BYTES + 3 * index;
      account.bytesMax = shareOf(name, memoryBytes) ?? account.bytesMax;
      account.trim();
      values[at] = account.bytes;
      values[at + 1] = account.bytesMax;
      if (account.lackedBytes > 0) this.lackedAtTicks[index] = this.ticks;
      const isLacking = this.ticks - this.lackedAtTicks[index]! < LACK_TICKS;
      values[at + 2] = isLacking ? values[at + 2]! + account.lackedBytes : 0;
      account.lackedBytes = 0;
    });
  }
}

function shareOf(name: MemoryAccountName, memoryBytes: number): number | undefined {
  const share = SHARES[name];
  return share === 'setting' ? undefined : memoryBytes * share;
}
