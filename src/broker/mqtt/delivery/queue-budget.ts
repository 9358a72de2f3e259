/**
 * Bounds the memory of the queues of transient sessions by `limits.connectedQueuesBytesMax`, for the whole node.
 *
 * Any queue may grow while the budget has room. The last quarter is kept for queues that do not lag. When that is used
 * up too, the tenant that holds most yields: a queue takes room from larger tenants, and then from the queues of its own that
 * lag more than itself. It refuses the message if there are none. A lagging queue takes room only from other lagging ones.
 *
 * A thread may use what the other threads leave, and always its equal share. No thread can reach another's queues,
 * so each one that is above its limit drops messages of its own lagging queues at its next tick.
 */

import { type CounterBlock, QUEUE_BUDGET_BYTES } from '../../../common/base/metrics.js';
import type { NodeLimits } from '../../config/limits.js';
import { type SharedUsage, SINGLE_THREAD } from '../connection/admission.js';
import { COPY_BYTES, CopyMemory, ENTRY_BYTES, memoryOfPackets } from '../message/copy-memory.js';
import type { Publication } from '../message/publication.js';
import type { MemoryAccount } from '../thread/memory-ledger.js';
import { countQueueDrop } from './queue-drop.js';
import { QueuedBatch } from './queued-batch.js';
import type { Entry, SendQueue } from './send-queue.js';

/** A client that has taken none of its waiting messages for this many ticks of 100 ms has stopped reading. */
export const STALLED_TICKS = 20;
/** A queue lags if its client has stopped reading, or if its oldest message has waited this many ticks. */
const LAGGING_TICKS = 100;
/** This is added to the lag of a stalled queue, so that it ranks before every queue that is being read. */
const STALLED_LAG = 2 ** 32;
/** Lagging queues may use this share of the budget. */
const LAGGING_SHARE = 3 / 4;
const FILLING_SHARE = 1 / 8;
/** Room is made for this share of the budget at once, so that the queues are not ranked for every message. */
const RECLAIMED_SHARE = 1 / 64;

export class QueueBudget {
  /** Time is counted in ticks, so that a pause of this thread makes no client seem stalled. */
  ticks = 0;
  private readonly account: MemoryAccount;
  /** The queues that hold messages. */
  private readonly queues = new Set<SendQueue>();
  private readonly copies: CopyMemory;
  /** The lowest lag for which each tenant has found no room in this tick, so that the queues need not be ranked again. */
  private readonly refusedLags = new Map<string, number>();
  private readonly limits: NodeLimits;
  private readonly counters: CounterBlock;
  private readonly shared: SharedUsage;

  constructor(limits: NodeLimits, counters: CounterBlock, account: MemoryAccount, shared = SINGLE_THREAD) {
    this.account = account;
    this.copies = new CopyMemory(account);
    this.limits = limits;
    this.counters = counters;
    this.shared = shared;
  }

  private get usedBytes(): number {
    return this.account.bytes;
  }

  /** True if the queues hold so much that their output should no longer wait for other connections. */
  get isFilling(): boolean {
    return this.usedBytes > this.equalShare * FILLING_SHARE;
  }

  /** Returns the share of the budget that the queues of all threads leave free. */
  freeShare(): number {
    const { connectedQueuesBytesMax: bytesMax } = this.limits;
    const nodeBytes = this.usedBytes + this.shared.exchangeQueued(this.usedBytes);
    return bytesMax === 0 ? 1 : Math.max(0, 1 - nodeBytes / bytesMax);
  }

  /** Counts an entry that has entered a queue. A copy that several queues hold is counted once, and a batch until its end. */
  add(queue: SendQueue, entry: Entry): void {
    const tenant = tenantOf(queue);
    if (entry instanceof QueuedBatch)
      this.account.charge(tenant, memoryOf(entry, entry.packets.queueCount++));
    else {
      this.account.charge(tenant, ENTRY_BYTES);
      if (entry.publication.queueCount++ === 0) this.copies.add(entry.publication, tenant);
    }
    if (queue.count === entry.count) this.queues.add(queue);
  }

  /** Counts an entry that has left a queue. */
  remove(queue: SendQueue, entry: Entry): void {
    const tenant = tenantOf(queue);
    if (entry instanceof QueuedBatch)
      this.account.charge(tenant, -memoryOf(entry, --entry.packets.queueCount));
    else {
      this.account.charge(tenant, -ENTRY_BYTES);
      if (--entry.publication.queueCount === 0) this.copies.remove(entry.publication, tenant);
    }
    if (queue.count === 0) this.queues.delete(queue);
  }

  /** Returns whether any queue may take so much memory, without a look at the other queues and threads. */
  isFarFromFull(bytes: number): boolean {
    return this.usedBytes + bytes <= this.equalShare * LAGGING_SHARE;
  }

  /** Returns whether a queue may take a message. Queues that lag more may lose messages to make room for it. */
  admit(queue: SendQueue, publication: Publication): boolean {
    // The message may lose its other holders below, so it is counted in full.
    const bytes = ENTRY_BYTES + COPY_BYTES + publication.costBytes;
    if (this.isFarFromFull(bytes)) return true;
    const [tenant, lag] = [tenantOf(queue), this.lagOf(queue)];
    const bytesMax = this.bytesMaxAt(lag);
    if (this.usedBytes + bytes <= bytesMax) return true;
    if (bytes > bytesMax || lag >= (this.refusedLags.get(tenant) ?? Number.POSITIVE_INFINITY)) return false;
    const targetBytes = bytesMax * (1 - RECLAIMED_SHARE) - bytes;
    this.reclaim(targetBytes, this.yieldingLags(tenant, lag));
    if (this.usedBytes + bytes <= bytesMax) return true;
    this.refusedLags.set(tenant, lag);
    return false;
  }

  /** Returns whether every queue may take a message of `costBytes`, so that none loses any for it. */
  hasSpareCapacity(costBytes: number): boolean {
    return this.usedBytes + ENTRY_BYTES + COPY_BYTES + costBytes <= this.bytesMax() * LAGGING_SHARE;
  }

  /** Returns whether `admit` would take a message of `costBytes`. It changes no queue. */
  wouldAdmit(tenant: string, queue: SendQueue | null, costBytes: number): boolean {
    const bytes = ENTRY_BYTES + COPY_BYTES + costBytes;
    const lag = queue === null ? 0 : this.lagOf(queue);
    const bytesMax = this.bytesMaxAt(lag);
    const level = this.account.levelFor(bytesMax * (1 - RECLAIMED_SHARE) - bytes);
    const lagIn = this.yieldingLags(tenant, lag);
    let keptBytes = this.usedBytes;
    for (const [other, queues] of Map.groupBy(this.queues, tenantOf)) {
      let yieldedBytes = 0;
      for (const one of queues)
        if (this.lagOf(one) > lagIn(other))
          yieldedBytes += one.bytes + one.count * (ENTRY_BYTES + COPY_BYTES);
      keptBytes -= Math.min(yieldedBytes, Math.max(0, this.account.chargeOf(other) - level));
    }
    return Math.max(0, keptBytes) + bytes <= bytesMax;
  }

  tick(): void {
    this.ticks++;
    if (this.refusedLags.size > 0) this.refusedLags.clear();
    const bytesMax = this.bytesMax();
    if (bytesMax > 0 && this.usedBytes > bytesMax) this.reclaim(bytesMax, () => LAGGING_TICKS - 1);
    this.account.bytesMax = this.equalShare;
    this.counters.values[QUEUE_BUDGET_BYTES] = this.usedBytes;
  }

  private bytesMaxAt(lag: number): number {
    return this.bytesMax() * (lag >= LAGGING_TICKS ? LAGGING_SHARE : 1);
  }

  /** Returns the bytes that this thread may use now. */
  private bytesMax(): number {
    const othersBytes = this.shared.exchangeQueued(this.usedBytes);
    return Math.max(this.equalShare, this.limits.connectedQueuesBytesMax - othersBytes);
  }

  private get equalShare(): number {
    return this.limits.connectedQueuesBytesMax / this.shared.threads;
  }

  private lagOf(queue: SendQueue): number {
    const { oldest } = queue;
    if (oldest === undefined) return 0;
    const waited = this.ticks - oldest.queuedAtTick;
    const idle = Math.min(waited, this.ticks - queue.takenAtTick);
    return idle >= STALLED_TICKS ? STALLED_LAG + idle : waited;
  }

  /** Returns the lag above which the queues of each tenant yield to a queue of `tenant` that has `lag`. */
  private yieldingLags(tenant: string, lag: number): (other: string) => number {
    const ownBytes = this.account.chargeOf(tenant);
    const isLagging = lag >= LAGGING_TICKS;
    return other => {
      if (this.account.chargeOf(other) > ownBytes) return isLagging ? LAGGING_TICKS - 1 : -1;
      return isLagging ? Number.POSITIVE_INFINITY : lag;
    };
  }

  /** Makes the largest tenants drop the newest messages of the queues that lag more than `lagIn` says, the worst first. */
  private reclaim(targetBytes: number, lagIn: (tenant: string) => number): void {
    let byTenant: Map<string, SendQueue[]> | undefined;
    this.account.cutTo(targetBytes, (tenant, bytesMax) => {
      const lagMax = lagIn(tenant);
      if (lagMax === Number.POSITIVE_INFINITY) return;
      byTenant ??= Map.groupBy(this.queues, tenantOf);
      const ranked = (byTenant.get(tenant) ?? [])
        .map(queue => ({ queue, lag: this.lagOf(queue) }))
        .filter(({ lag }) => lag > lagMax)
        .sort((one, other) => other.lag - one.lag);
      for (const { queue } of ranked)
        while (queue.count > 0 && this.account.chargeOf(tenant) > bytesMax)
          countQueueDrop(queue.session, queue.pop(), 'budget');
    });
  }
}

const tenantOf = (queue: SendQueue): string => queue.session.tenant.name;

/** `otherHolders` is the number of further entries that hold the packets. */
function memoryOf({ packets }: QueuedBatch, otherHolders: number): number {
  return packets.count * ENTRY_BYTES + (otherHolders === 0 ? memoryOfPackets(packets) : 0);
}
