/**
 * Bounds the memory of the queues of transient sessions by `limits.connectedQueuesBytesMax`, for the whole node.
 *
 * Any queue may grow while the budget has room. The last quarter is kept for queues that do not lag. When that is used
 * up too, a queue takes room from those that lag more than itself, and refuses the message if there are none.
 *
 * A thread may use what the other threads leave, and always its equal share. No thread can reach another's queues,
 * so each one that is above its limit drops messages of its own lagging queues at its next tick.
 */

import { type CounterBlock, QUEUE_BUDGET_BYTES } from '../../../common/base/metrics.js';
import type { NodeLimits } from '../../config/limits.js';
import { type SharedUsage, SINGLE_THREAD } from '../connection/admission.js';
import { COPY_BYTES, CopyMemory, ENTRY_BYTES, memoryOfPackets } from '../message/copy-memory.js';
import type { Publication } from '../message/publication.js';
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
  private usedBytes = 0;
  /** The queues that hold messages. */
  private readonly queues = new Set<SendQueue>();
  private readonly copies = new CopyMemory();
  /** No queue lags more than this in the current tick. It is infinite until the queues have been ranked. */
  private lagMax = Number.POSITIVE_INFINITY;
  private readonly limits: NodeLimits;
  private readonly counters: CounterBlock;
  private readonly shared: SharedUsage;

  constructor(limits: NodeLimits, counters: CounterBlock, shared = SINGLE_THREAD) {
    this.limits = limits;
    this.counters = counters;
    this.shared = shared;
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

  /** Counts an entry that has entered a queue. A copy that several queues hold is counted once. */
  add(queue: SendQueue, entry: Entry): void {
    this.usedBytes += entry.count * ENTRY_BYTES;
    if (entry instanceof QueuedBatch) {
      if (entry.packets.queueCount++ === 0) this.usedBytes += memoryOfPackets(entry.packets);
    } else if (entry.publication.queueCount++ === 0)
      this.usedBytes += this.copies.count(entry.publication, 1);
    if (queue.count === entry.count) this.queues.add(queue);
  }

  /** Counts an entry that has left a queue. */
  remove(queue: SendQueue, entry: Entry): void {
    this.usedBytes -= entry.count * ENTRY_BYTES;
    if (entry instanceof QueuedBatch) {
      if (--entry.packets.queueCount === 0) this.usedBytes -= memoryOfPackets(entry.packets);
    } else if (--entry.publication.queueCount === 0)
      this.usedBytes += this.copies.count(entry.publication, -1);
    if (queue.count === 0) this.queues.delete(queue);
  }

  /** Counts messages that have left a batch in a queue. */
  removeParts(count: number): void {
    this.usedBytes -= count * ENTRY_BYTES;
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
    const bytesMax = this.bytesMax();
    const lag = this.lagOf(queue);
    if (lag >= LAGGING_TICKS) return this.usedBytes + bytes <= bytesMax * LAGGING_SHARE;
    if (this.usedBytes + bytes > bytesMax && bytes <= bytesMax)
      this.reclaim(bytesMax * (1 - RECLAIMED_SHARE) - bytes, lag);
    return this.usedBytes + bytes <= bytesMax;
  }

  /** Returns whether every queue may take a message of `costBytes`, so that none loses any for it. */
  hasSpareCapacity(costBytes: number): boolean {
    return this.usedBytes + ENTRY_BYTES + COPY_BYTES + costBytes <= this.bytesMax() * LAGGING_SHARE;
  }

  /** Returns whether `admit` would take a message of `costBytes`. It changes no queue. */
  wouldAdmit(queue: SendQueue | null, costBytes: number): boolean {
    const bytes = ENTRY_BYTES + COPY_BYTES + costBytes;
    const lag = queue === null ? 0 : this.lagOf(queue);
    if (lag >= LAGGING_TICKS) return this.usedBytes + bytes <= this.bytesMax() * LAGGING_SHARE;
    let keptBytes = this.usedBytes;
    for (const other of this.queues)
      if (this.lagOf(other) > lag) keptBytes -= other.bytes + other.count * (ENTRY_BYTES + COPY_BYTES);
    return Math.max(0, keptBytes) + bytes <= this.bytesMax();
  }

  tick(): void {
    this.ticks++;
    this.lagMax = Number.POSITIVE_INFINITY;
    const bytesMax = this.bytesMax();
    if (bytesMax > 0 && this.usedBytes > bytesMax) this.reclaim(bytesMax, LAGGING_TICKS - 1);
    this.counters.values[QUEUE_BUDGET_BYTES] = this.usedBytes;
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

  /** Drops the newest messages of the queues that lag more than `lag`, the worst first, down to `targetBytes`. */
  private reclaim(targetBytes: number, lag: number): void {
    if (lag >= this.lagMax) return;
    const ranked = [...this.queues]
      .map(queue => ({ queue, lag: this.lagOf(queue) }))
      .filter(one => one.lag > lag)
      .sort((one, other) => other.lag - one.lag);
    for (const { queue } of ranked) {
      while (queue.count > 0 && this.usedBytes > targetBytes)
        countQueueDrop(queue.session, queue.pop(), 'budget');
      if (this.usedBytes <= targetBytes) return;
    }
    this.lagMax = lag;
  }
}
