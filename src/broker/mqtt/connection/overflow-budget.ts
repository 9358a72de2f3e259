/**
 * Decides which QoS 0 messages may wait in a full link, or behind a full output buffer as the *overflow* of a line (line.ts).
 *
 * **Memory.** The node has `limits.burstBytesMax` for them. That amount shrinks in proportion as the queues of QoS 1 and 2
 * fill their own budget, and is given up when the node is short of memory. A thread may use what the other threads leave,
 * and always its equal share. At the limit, the longest overflows of the tenants that hold most lose their newest messages.
 *
 * **Time.** A reader loses its whole overflow when a message has waited there for ten seconds, or when the overflow has
 * not been empty for thirty. A lasting delay would hold up its QoS 1 and 2 messages, which wait in the same line.
 *
 * A reader that has lost messages in either way is *slow*. It has only its output buffer until it has kept up for a
 * second, so the messages that it gets are fresh.
 */

import { PRESSURE } from '../../../common/base/memory-pressure.js';
import type { NodeLimits } from '../../config/limits.js';
import { COPY_BYTES, CopyMemory, ENTRY_BYTES } from '../message/copy-memory.js';
import type { Publication } from '../message/publication.js';
import type { Remote } from '../peers/remote.js';
import type { MemoryAccount } from '../thread/memory-ledger.js';
import { type SharedUsage, SINGLE_THREAD } from './admission.js';
import type { Backpressure } from './backpressure.js';
import type { Line, Reader } from './line.js';

/** The longest wait of a message and the highest age of an overflow, in ticks of 100 ms. */
const WAIT_TICKS_MAX = 100;
const AGE_TICKS_MAX = 300;
/** A slow reader has recovered after this many ticks in a row with no drop and with little unsent output. */
const RECOVERY_TICKS = 10;
const RECOVERY_BYTES_MAX = 64 * 1024;
/** Each step of freeing memory shortens the longest overflows to this share. */
const SHORTENED_SHARE = 3 / 4;
/** A link cannot drop what it has taken, and QoS 1 and 2 wait behind that. So it gets only a part of the free memory. */
const LINK_SHARE = 1 / 4;
const LINK_BYTES_MAX = 64 * 1024 * 1024;

interface OverflowBudgetOptions {
  readonly account: MemoryAccount;
  readonly limits: NodeLimits;
  readonly pressure: Backpressure;
  readonly remote: Remote | undefined;
  readonly sharedUsage: SharedUsage | undefined;
}

const overflowBytesOf = ({ line }: Reader): number => line?.overflowBytes ?? 0;

export class OverflowBudget {
  /** Time is counted in ticks, so that a pause of this thread makes no reader seem slow. */
  ticks = 0;
  private readonly account: MemoryAccount;
  /** The bytes that this thread's links held beyond their limits at the last look. */
  private linkBytes = 0;
  /** The share of their budget that the queues of QoS 1 and 2 left free at the last tick. */
  private freeShare = 1;
  private readonly copies: CopyMemory;
  /** The readers that have had an overflow since the last tick. */
  private readonly readers = new Set<Reader>();
  /** The slow readers, each with the last tick in which it was behind, and its number of drops at that time. */
  private readonly slow = new Map<Reader, { tick: number; dropped: number }>();
  private readonly limits: NodeLimits;
  private readonly pressure: Backpressure;
  private readonly remote: Remote | undefined;
  private readonly shared: SharedUsage;

  constructor({ account, limits, pressure, remote, sharedUsage = SINGLE_THREAD }: OverflowBudgetOptions) {
    this.account = account;
    this.copies = new CopyMemory(account);
    this.limits = limits;
    this.pressure = pressure;
    this.remote = remote;
    this.shared = sharedUsage;
  }

  /** The memory of this thread's overflows. */
  get usedBytes(): number {
    return this.account.bytes;
  }

  /** Returns whether a reader's overflow may grow, if there is memory for that. */
  isOpenTo(reader: Reader): boolean {
    return this.pressure.memoryPressure === PRESSURE.NONE && !this.slow.has(reader);
  }

  /** Returns whether a reader's overflow may take the message. Longer overflows may lose messages to make room for it. */
  admits(reader: Reader, publication: Publication): boolean {
    const bytes = ENTRY_BYTES + COPY_BYTES + publication.costBytes;
    if (this.usedBytes + this.linkBytes + bytes > this.nodeBytesMax / this.shared.threads) {
      const targetBytes = this.bytesMax() - bytes;
      if (targetBytes < 0) return false;
      this.reclaim(targetBytes);
      if (this.slow.has(reader)) return false;
    }
    if (overflowBytesOf(reader) === 0) this.readers.add(reader);
    return true;
  }

  /** Returns whether the full link to a node may take a further QoS 0 message. */
  admitsToLink(peer: number): boolean {
    const remote = this.remote!;
    if (this.pressure.memoryPressure > PRESSURE.NONE || remote.congestedTicks(peer) >= WAIT_TICKS_MAX)
      return false;
    this.linkBytes = remote.totalExcessBytes();
    const freeBytes = this.bytesMax() - this.usedBytes;
    return remote.excessBytes(peer) < Math.min(freeBytes * LINK_SHARE, LINK_BYTES_MAX);
  }

  /** Counts a message that has entered an overflow. A copy that several overflows hold is counted once. */
  add(copy: Publication, tenant: string): void {
    this.account.charge(tenant, ENTRY_BYTES);
    if (copy.overflowCount++ === 0) this.copies.add(copy, tenant);
  }

  remove(copy: Publication, tenant: string): void {
    this.account.charge(tenant, -ENTRY_BYTES);
    if (--copy.overflowCount === 0) this.copies.remove(copy, tenant);
  }

  /** `freeShare` is the share of their budget that the queues of QoS 1 and 2 leave free. */
  tick(freeShare: number): void {
    this.ticks++;
    this.freeShare = freeShare;
    this.linkBytes = this.remote?.totalExcessBytes() ?? 0;
    for (const reader of this.readers) {
      // A buffer that new messages keep filled never drains, so nothing else may resume the session's other senders.
      reader.resumeSending();
      if (overflowBytesOf(reader) === 0) this.readers.delete(reader);
      else if (this.isOverdue(reader.line!)) this.shorten(reader, 0);
    }
    const bytesMax = this.bytesMax();
    this.account.bytesMax = this.nodeBytesMax / this.shared.threads;
    this.reclaim(this.pressure.memoryPressure >= PRESSURE.SLOW_PUBLISHERS ? 0 : bytesMax);
    this.forgetRecovered();
  }

  private isOverdue({ waitedTicks, overflowsSinceTick }: Line): boolean {
    return waitedTicks > WAIT_TICKS_MAX || this.ticks - overflowsSinceTick > AGE_TICKS_MAX;
  }

  private get nodeBytesMax(): number {
    return this.limits.burstBytesMax * this.freeShare;
  }

  /** Tells the other threads this thread's use, and returns the bytes that its overflows may hold now. */
  private bytesMax(): number {
    const { nodeBytesMax, linkBytes, shared } = this;
    const othersBytes = shared.exchangeOverflow(this.usedBytes + linkBytes);
    return Math.max(0, Math.max(nodeBytesMax / shared.threads, nodeBytesMax - othersBytes) - linkBytes);
  }

  private reclaim(targetBytes: number): void {
    if (this.usedBytes <= targetBytes) return;
    const byTenant = Map.groupBy(this.readers, ({ client }) => client.tenant);
    this.account.cutTo(targetBytes, (tenant, bytesMax) =>
      this.cut(tenant, byTenant.get(tenant) ?? [], bytesMax),
    );
  }

  /** Shortens the longest overflows together, because a message that they share is freed only when all have dropped it. */
  private cut(tenant: string, readers: readonly Reader[], bytesMax: number): void {
    while (this.account.chargeOf(tenant) > bytesMax) {
      let longestBytes = 0;
      for (const reader of readers) longestBytes = Math.max(longestBytes, overflowBytesOf(reader));
      // The tenant may still pay for a buffer in which another has copies.
      if (longestBytes === 0) return;
      for (const reader of readers) this.shorten(reader, longestBytes * SHORTENED_SHARE);
    }
  }

  private shorten(reader: Reader, bytesMax: number): void {
    if (overflowBytesOf(reader) <= bytesMax) return;
    reader.line!.shorten(bytesMax);
    this.markSlow(reader);
  }

  markSlow(reader: Reader): void {
    this.slow.set(reader, { tick: this.ticks, dropped: reader.sentDropped });
  }

  private forgetRecovered(): void {
    for (const [reader, last] of this.slow) {
      // As above, or live messages at QoS 0 would keep all others out.
      if (reader.starved && !reader.isBufferFull) reader.resumeSending();
      const isBehind = reader.isBufferFull || reader.unsentBytes > RECOVERY_BYTES_MAX;
      if (isBehind || reader.sentDropped > last.dropped) last.tick = this.ticks;
      last.dropped = reader.sentDropped;
      if (reader.openSocket === null || this.ticks - last.tick >= RECOVERY_TICKS) this.slow.delete(reader);
    }
  }
}
